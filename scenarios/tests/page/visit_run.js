// Uses the page of a simulated run.
visit(async (saw) => {
  const chosen = () => [...document.querySelectorAll('#story li')].findIndex((li) => li.getAttribute('aria-current') === 'true');
  const all = count(), theme = document.documentElement.dataset.theme;
  saw['opens at what was wrong'] = document.querySelectorAll('#story li')[chosen()]?.className === 'wrong';
  $('#story li').click();
  saw['an event of the story can be chosen'] = chosen() === 0;
  const link = location.hash;
  saw['it has a link'] = /^#\d+$/.test(link);
  saw['the run that passes is beside it'] = document.querySelectorAll('#beside pre').length === 2;
  key('j');
  saw['j goes on'] = chosen() === 1;
  const lanes = $('#lanes'), area = lanes.getBoundingClientRect();
  let tips = '';
  for (let clientX = area.left; clientX < area.right; clientX += 20) for (let clientY = area.top; clientY < area.bottom; clientY += 12) {
    lanes.dispatchEvent(new PointerEvent('pointermove', { clientX, clientY }));
    if (!$('#tip').hidden) tips += $('#tip').textContent;
  }
  saw['labels are tooltips too'] = tips.includes('outgoing messages lost') && tips.includes('→ version');
  key('t');
  saw['t shows real time'] = $('[data-time=real]').getAttribute('aria-pressed') === 'true';
  key('d');
  saw['d changes the theme'] = document.documentElement.dataset.theme !== theme;
  search('commit');
  await until(() => count() !== all);
  const rows = [...document.querySelectorAll('#rows .row')];
  saw['search finds'] = count() !== all && rows.length > 0 && rows.every((row) => row.textContent.includes('commit'));
  search('');
  await until(() => count() === all);
  $('#nodes button').click();
  saw['nodes filter'] = count() !== all;
  $('#nodes button').click();
  location.hash = link;
  saw['a link chooses'] = await until(() => chosen() === 0);
  $('#disk .seg button:last-child').click();
  saw['disks are shown'] = document.querySelectorAll('#disk table tr').length > 0;
});
