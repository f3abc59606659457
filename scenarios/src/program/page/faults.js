// The failures after an I/O fault, and in a save after a crash. Each is from a run of its own, so it has its steps with it.

/** A failure's facts, as pairs of a label and lines. */
const faultFacts = (f) => [
  [f.cause, [f.evidence[0].text + (f.cause === 'Crash' && f.evidence[0].remark ? ` (${f.evidence[0].remark})` : '')]], ['In', f.sources], ['Then', f.evidence.slice(1).map((step) => step.text)], ['Result', f.message ? [f.message] : []],
  ...f.notes.map(([label, text]) => [capital(label), [text]]),
].filter(([, lines]) => lines.length);

const faultCauses = () => [...new Set(doc.faults.map((f) => (f.cause === 'Crash' ? 'a crash' : 'an I/O fault')))].join(' or ');

function faults() {
  if (!doc.faults.length) return;
  const row = (label, ...what) => [make('dt', {}, label), make('dd', {}, ...what)];
  $('#faults').hidden = false;
  $('#faults').replaceChildren(...doc.faults.map((f, k) => make('article', {}, make('h2', {}, make('span', { className: 'pin end' }, String(k + 1)), capital(f.title)),
    make('dl', {}, ...faultFacts(f).flatMap(([label, lines]) => row(label, ...lines.map((line) => make('p', {}, line)))), ...f.commands.flatMap(([label, text]) => row(capital(label), commandBox(text)))))));
}
