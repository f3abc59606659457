// The failures after an I/O fault. Each is from a run of its own, so it has its steps with it.

/** A failure's facts, as pairs of a label and lines. */
const faultFacts = (f) => [
  ['Fault', [f.what + (f.faults > 1 ? `. The same follows ${many(f.faults - 1, 'more fault')} of this kind.` : '')]], ['In', f.source ? [f.source] : []], ['Then', f.then], ['Files', f.lost],
  ['The check says', f.crash ? [f.says] : []], ['Fix', [f.advice]],
].filter(([, lines]) => lines.length);
const faultCommands = (f) => [['To repeat it', `--faults ${f.fault}`], ['Its files', f.files]].filter(([, text]) => text);

function faults() {
  if (!doc.faults.length) return;
  const row = (label, ...what) => [make('dt', {}, label), make('dd', {}, ...what)];
  $('#faults').hidden = false;
  $('#faults').replaceChildren(...doc.faults.map((f, k) => make('article', {}, make('h2', {}, make('span', { className: 'pin end' }, String(k + 1)), `After an I/O fault: ${f.title[0].toLowerCase()}${f.title.slice(1)}`),
    make('dl', {}, ...faultFacts(f).flatMap(([label, lines]) => row(label, ...lines.map((line) => make('p', {}, line)))), ...faultCommands(f).flatMap(([label, text]) => row(label, commandBox(text)))))));
}
const faultsMarkdown = () => doc.faults.flatMap((f) => ['', '', `**After an I/O fault: ${f.title}**`, '',
  fenced([...faultFacts(f).map(([label, lines]) => `${label}: ${lines.join('\n  ')}`), ...faultCommands(f).map(([label, text]) => `${label}: ${text}`)].join('\n'))]).join('\n');

