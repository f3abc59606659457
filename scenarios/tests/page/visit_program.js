// Uses the page of a recorded program.
visit(async (saw) => {
  const all = (q) => [...document.querySelectorAll(q)], text = (q) => $(q)?.textContent ?? '';
  const headline = () => { const h1 = $('#title').cloneNode(true); h1.querySelector('span').remove(); return h1.textContent; };
  const first = headline(), everything = count(), theme = document.documentElement.dataset.theme;

  saw['says what is lost'] = first;
  saw['each finding is at the top'] = all('#findings button').length;
  const words = (li) => (li.classList.contains('missing') ? 'missing' : li.classList.contains('cut') ? 'cut' : /writes|renames|prints/.exec(li.textContent)?.[0]);
  saw['the missing sync has its place'] = all('#story li:not(.gap)').map(words);
  saw['a write is lost'] = text('#story .lost .fate') === 'lost';
  saw['the empty file is shown'] = text('#left .side.bad').includes('It is empty.');
  saw['what the check said'] = text('#left blockquote');
  const steps = all('#story li').length;
  $('#story .gap').click();
  saw['folds open'] = all('#story li').length > steps + 30;

  $('#fates button').click();
  saw['only the lost are shown'] = count() !== everything && all('#rows .row').length > 0 && all('#rows .row').every((row) => row.textContent.includes('lost'));
  $('#fates button').click();
  search('rename');
  await until(() => count() !== everything);
  saw['search finds'] = all('#rows .row').length === 1 && text('#rows .row').includes('rename new -> settings');
  search('');
  await until(() => count() === everything);

  key('j');
  saw['an event has a link'] = /^#1\.\d+$/.test(location.hash) && all('#story li[aria-current=true]').length === 1;
  key('n');
  saw['n shows the next finding'] = headline() !== first && location.hash === '#2';
  location.hash = '#1';
  saw['a link shows a finding'] = await until(() => headline() === first);
  key('d');
  saw['d changes the theme'] = document.documentElement.dataset.theme !== theme;
});
