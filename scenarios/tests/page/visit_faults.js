visit(async (saw) => {
  const facts = Object.fromEntries([...document.querySelectorAll('#faults dt')].map((dt) => [dt.textContent, dt.nextSibling]));
  saw.title = $('#title').textContent;
  saw.fault = facts.Fault.textContent;
  saw['a name stays text'] = !$('#faults i');
  saw['it can be repeated'] = facts['Repeat with'].querySelector('code').textContent.startsWith('--faults full@write1');
  saw['its files can be written out'] = facts.Reproduce.textContent.includes(' --crash ');
});
