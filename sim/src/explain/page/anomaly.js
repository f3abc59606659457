// The picture of an anomaly of transactions: a box for each, from top to bottom, and an arrow with
// its reason for each dependency. The last arrow leads back to the first box.

const anomalyLines = ({ name, summary, transactions, dependencies }) => [`${name}: ${summary}`,
  ...transactions.map((t, k) => `T${k + 1} (${t.outcome}): ${t.steps.join(', ')}`),
  ...dependencies.map((d) => `T${d.from + 1} < T${d.to + 1} (${d.relation}): ${d.reason}`)];

function drawAnomaly({ name, summary, transactions, dependencies }) {
  // In pixels. CHAR is the width of a character of the steps.
  const BOX_X = 28, ARROW_X = 52, ROW = 19, CHAR = 7.6, ARROW = 44;
  const shape = (tag, attrs, ...kids) => {
    const el = document.createElementNS('http://www.w3.org/2000/svg', tag);
    for (const [k, v] of Object.entries(attrs)) el.setAttribute(k, v);
    el.append(...kids);
    return el;
  };
  const picture = shape('svg', { role: 'img', 'aria-label': anomalyLines({ name, summary, transactions, dependencies }).join('. ') });
  const order = dependencies.length ? dependencies.map((d) => d.from) : [...transactions.keys()];
  const origin = (t) => `${t.process}, ${t.ended ? `lines ${t.invoked} to ${t.ended}` : `from line ${t.invoked}`}, ${t.outcome}`;
  const longest = transactions.flatMap((t) => [`T00 ${origin(t)}`, ...t.steps]).reduce((most, text) => Math.max(most, text.length), 0);
  let y = 1;
  order.forEach((index, place) => {
    const t = transactions[index], height = ROW * (t.steps.length + 1) + 14;
    picture.append(shape('rect', { x: BOX_X, y, width: longest * CHAR + 24, height, rx: 8 }),
      shape('text', { x: BOX_X + 12, y: y + ROW + 1 }, shape('tspan', { class: 'name' }, `T${index + 1}`), shape('tspan', { dx: 8, class: 'origin' }, origin(t))),
      ...t.steps.map((step, k) => shape('text', { x: BOX_X + 12, y: y + ROW * (k + 2) + 1, class: 'mono' }, step)));
    y += height;
    const edge = dependencies[place];
    if (!edge) { y += 10; return; }
    const route = place + 1 < order.length ? `V${y + ARROW - 1}m-5 -7l5 7l5 -7`
      : `v${ARROW - 16}q0 8 -8 8H14q-8 0 -8 -8V24q0 -8 8 -8H${BOX_X - 1}m-7 -5l7 5l-7 5`;
    picture.append(shape('path', { d: `M${ARROW_X} ${y}${route}` }),
      shape('text', { x: ARROW_X + 14, y: y + ARROW / 2 + 4 }, shape('tspan', { class: 'name' }, edge.relation), shape('tspan', { dx: 8 }, edge.reason)));
    y += ARROW;
  });
  const section = $('#anomaly');
  section.append(make('h2', {}, `${name}: ${summary}`), make('div', {}, picture));
  section.hidden = false;
  picture.setAttribute('height', y);
  document.fonts.ready.then(() => picture.setAttribute('width', Math.ceil(picture.getBBox().width) + BOX_X));
}

