// Uses a page like a reader, and leaves what it saw in the title.
const $ = (q) => document.querySelector(q);
const until = async (holds) => {
  for (let k = 0; k < 400 && !holds(); k++) await new Promise((done) => setTimeout(done, 10));
  return Boolean(holds());
};
const key = (k) => document.body.dispatchEvent(new KeyboardEvent('keydown', { key: k, bubbles: true }));
const count = () => $('#count').textContent;
const search = (words) => { $('#search').value = words; $('#search').dispatchEvent(new Event('input')); };

async function visit(use) {
  const saw = { ready: await until(() => document.documentElement.dataset.ready) };
  if (saw.ready) await use(saw);
  saw.errors = window.pageErrors;
  document.title = JSON.stringify(saw);
}
