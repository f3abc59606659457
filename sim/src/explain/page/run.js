// The page of a simulated run: its story, a picture with a lane for each node and client, the logs
// and disks, and all events. `docs/internals/events.md` describes the data.
// Order: model, time, drawing, pointing, disk, list, header, keys.

const ms = (t) => (t / 1000).toFixed(3);
/** Whether the nodes are real programs, which print logs and have no terms or entries. */
const ofPrograms = () => Boolean(run.client_names);
const clientName = (c) => run.client_names?.[c - 1] ?? 'c' + c;
// ------------------------------------------------------------------ model

// E has the events. An event is known by its index `i`; its time `t` is in microseconds. `shown` says
// which events the filter lets through (null: all). `chosen` is an event, `step` its place in the
// story. `view` is the visible part of the time scale, from `a` to `b`.
let run, E, model, view, shown = null, chosen = -1, step = -1;

/** What the events say of each lane: who was what when, messages, operations. */
function build() {
  const nodes = new Map(run.nodes.map((n) => [n, { spans: [], io: [], log: [], events: [] }]));
  const clients = new Map(run.clients.map((c) => [c, []]));
  const messages = [], was = new Map(), last = {};
  const end = E[E.length - 1].t;
  const turn = (n, t, state) => {
    const { spans } = nodes.get(n), old = spans.at(-1);
    if (old) old.t1 = t;
    spans.push({ t0: t, t1: end, term: old ? old.term : 0, ...state });
  };
  const change = (i, n, what, to) => {
    const key = n + what, from = last[key];
    if (from !== undefined && from !== to) was.set(i, `${what} ${from} → ${to}`);
    last[key] = to;
  };
  E.forEach((e, i) => {
    const n = e.n;
    if (n) nodes.get(n).events.push(i);
    switch (e.k) {
      case 'boot': turn(n, e.t, { role: 'opening' }); break;
      case 'up': turn(n, e.t, { role: 'follower', term: e.term }); break;
      case 'role': turn(n, e.t, { role: e.role, term: e.term }); change(i, n, 'role', `${e.role} of term ${e.term}`); break;
      case 'killed': case 'died': turn(n, e.t, { role: 'down' }); break;
      case 'crash': turn(n, e.t, { role: 'down' }); nodes.get(n).io.push(i); break;
      case 'reopened': if (!e.ok) turn(n, e.t, { role: 'refused' }); break;
      case 'commit': change(i, n, 'commit', e.ix); break;
      case 'durable': change(i, n, 'durable', e.ix); break;
      case 'io': nodes.get(n).io.push(i); break;
      case 'receive': if (e.msg !== undefined) messages.push({ s: e.msg, r: i, t0: E[e.msg].t, t1: e.t, a: e.from, b: n }); break;
      case 'drop': break;
      case 'log': if (n) nodes.get(n).log.push(i); break;
      case 'send': if (e.fate && e.fate !== 'down') messages.push({ s: i, r: e.end, t0: e.t, t1: e.t + 1500, a: n, b: e.to, lost: e.fate }); break;
      case 'invoke': clients.get(e.c).push({ ask: i, t0: e.t, ans: e.ans, t1: e.ans === undefined ? Infinity : E[e.ans].t }); break;
    }
  });
  messages.sort((a, b) => a.t0 - b.t0);
  return { nodes, clients, messages, was, end, start: E[0].t };
}

// ------------------------------------------------------------------- time

/** Story time folds what is quiet: piecewise linear between the events that are told. */
function storyTime() {
  const times = new Set();
  for (const s of run.story) {
    times.add(E[s.i].t);
    for (const i of s.also) {
      times.add(E[i].t);
      if (E[i].msg !== undefined) times.add(E[E[i].msg].t);
    }
  }
  const told = new Set(run.story.map((s) => E[s.i].t));
  const anchors = [...times].sort((a, b) => a - b), T = [], U = [], folds = [];
  const put = (t, w) => { U.push(T.length ? U.at(-1) + w : 0); T.push(t); };
  put(model.start, 0);
  let pinned = 0;
  for (const t of anchors) {
    const gap = t - T.at(-1);
    if (gap <= 0) { if (told.has(t)) pinned = 0; continue; }
    let w = .12 + .5 * Math.log10(1 + gap / 150);
    if (gap > 40e3) { w = 1.5; folds.push([T.at(-1), t]); }
    if (told.has(t)) { w = Math.max(w, 1 - pinned); pinned = 0; } else pinned += w;
    put(t, w);
  }
  if (T.at(-1) < model.end) put(model.end, .5);
  const pad = U.at(-1) * .035;
  return { T: [T[0] - 1, ...T, T.at(-1) + 1000], U: [-pad * .3, ...U, U.at(-1) + pad], folds };
}
const realTime = () => {
  const pad = (model.end - model.start) * .02 + 1;
  return { T: [model.start - pad, model.end + pad], U: [model.start - pad, model.end + pad], folds: [] };
};
function between(A, B, v) {
  let lo = 0, hi = A.length - 1;
  while (hi - lo > 1) { const mid = (lo + hi) >> 1; A[mid] <= v ? (lo = mid) : (hi = mid); }
  return B[lo] + ((v - A[lo]) / (A[hi] - A[lo] || 1)) * (B[hi] - B[lo]);
}
const X = (t) => LEFT + ((between(view.scale.T, view.scale.U, t) - view.a) / (view.b - view.a)) * view.w;
const timeAt = (x) => between(view.scale.U, view.scale.T, view.a + ((x - LEFT) / view.w) * (view.b - view.a));
const firstFrom = (t) => { let lo = 0, hi = E.length; while (lo < hi) { const m = (lo + hi) >> 1; E[m].t < t ? (lo = m + 1) : (hi = m); } return lo; };

function setTime(mode) {
  view.mode = mode;
  view.scale = view[mode] ??= mode === 'story' ? storyTime() : realTime();
  measure();
  [view.a, view.b] = [view.scale.U[0], view.scale.U.at(-1)];
  for (const b of document.querySelectorAll('[data-time]')) b.setAttribute('aria-pressed', b.dataset.time === mode);
  paint();
}
let moving = 0;
/** Shows [a, b], gently. */
function show(a, b) {
  const { U } = view.scale, all = U.at(-1) - U[0], wide = clamp(b - a, all / 2e5, all);
  a = clamp((a + b - wide) / 2, U[0], U.at(-1) - wide);
  const from = [view.a, view.b], began = performance.now(), id = ++moving;
  const still = matchMedia('(prefers-reduced-motion: reduce)').matches;
  (function go(now) {
    if (id !== moving) return;
    const p = still ? 1 : clamp((now - began) / 160, 0, 1), q = 1 - (1 - p) ** 3;
    view.a = from[0] + (a - from[0]) * q; view.b = from[1] + (a + wide - from[1]) * q;
    draw();
    if (p < 1) requestAnimationFrame(go);
  })(began);
}
function jump(a, b) {
  moving++;
  const { U } = view.scale, all = U.at(-1) - U[0], wide = clamp(b - a, all / 2e5, all);
  view.a = clamp(a, U[0], U.at(-1) - wide); view.b = view.a + wide;
  paint();
}
/** Around the chosen event where it can be seen. */
const centre = () => { const at = chosen < 0 ? .5 : (X(E[chosen].t) - LEFT) / view.w; return at >= 0 && at <= 1 ? at : .5; };
const zoom = (f, at = centre()) => { const w = view.b - view.a, c = view.a + w * at; show(c - w * f * at, c + w * f * (1 - at)); };
const pan = (f) => { const w = (view.b - view.a) * f; show(view.a + w, view.b + w); };

// ---------------------------------------------------------------- drawing

const LEFT = 44, AXIS = 26, CLIENT = 22, FOLDS = 20;
const canvas = $('#lanes'), g = canvas.getContext('2d');
let ink = {}, hits = [], named = [], queued = false;
const SAID = new Set(['append', 'durable', 'commit', 'vote', 'truncated', 'saved', 'boot', 'up', 'died', 'segment', 'log']);
const laneY = (n) => AXIS + view.node * (run.nodes.indexOf(n) + .5) + 8;
const clientY = (c) => AXIS + view.node * run.nodes.length + 14 + CLIENT * (view.clients.indexOf(c) + .5);
const hue = (t) => ((t + 3) % 4) + 1;                       // four colours, in turn
const termInk = (t) => ink['t' + hue(t)];
const paint = () => { if (!queued) { queued = true; requestAnimationFrame(() => { queued = false; draw(); }); } };

function measure() {
  const css = getComputedStyle(document.documentElement);
  for (const name of ['paper', 'wash', 'line', 'line2', 'ink', 'ink2', 'ink3', 'wrong', 't1', 't2', 't3', 't4', 'on1', 'on2', 'on3', 'on4'])
    ink[name] = css.getPropertyValue('--' + name).trim();
  const w = canvas.clientWidth, many = run.nodes.length;
  view.node = many === 1 ? 104 : many <= 3 ? 78 : 62;
  // Clients without a part in the story have none in its picture.
  const asked = new Set(run.story.flatMap((s) => [s.i, ...s.also]).map((i) => E[i].c));
  view.clients = view.mode === 'story' ? run.clients.filter((c) => asked.has(c)) : run.clients;
  const h = AXIS + view.node * many + (view.clients.length ? 14 + CLIENT * view.clients.length : 0) + FOLDS;
  const dpr = window.devicePixelRatio || 1;
  canvas.style.height = h + 'px';
  canvas.width = Math.round(w * dpr); canvas.height = Math.round(h * dpr);
  g.setTransform(dpr, 0, 0, dpr, 0, 0);
  view.w = w - LEFT - 4; view.h = h;
}

function line(x0, y0, x1, y1) { g.beginPath(); g.moveTo(x0, y0); g.lineTo(x1, y1); g.stroke(); }
function text(s, x, y, color, font = 12, align = 'left', weight = 400) {
  g.fillStyle = color; g.font = `${weight} ${font}px "Page Sans", system-ui, sans-serif`; g.textAlign = align; g.fillText(s, x, y);
}
function box(x, y, w, h, r) { g.beginPath(); g.roundRect(x, y, Math.max(w, .5), h, Math.min(r, w / 2, h / 2)); }
function hatch(x, y, w, h, color) {
  g.save(); g.beginPath(); g.rect(x, y, w, h); g.clip();
  g.strokeStyle = color; g.lineWidth = 1; g.beginPath();
  for (let k = Math.floor((x - h) / 7) * 7; k < x + w; k += 7) { g.moveTo(k, y + h); g.lineTo(k + h, y); }
  g.stroke(); g.restore();
}
function arrow(x0, y0, x1, y1) {
  line(x0, y0, x1, y1);
  const d = Math.hypot(x1 - x0, y1 - y0), a = Math.atan2(y1 - y0, x1 - x0);
  if (d < 14) return;
  g.beginPath(); g.moveTo(x1, y1);
  g.lineTo(x1 - 7 * Math.cos(a - .36), y1 - 7 * Math.sin(a - .36)); g.lineTo(x1 - 7 * Math.cos(a + .36), y1 - 7 * Math.sin(a + .36));
  g.fill();
}
const toward = (a, b) => Math.sign(laneY(b) - laneY(a));

function message(m, strong) {
  const x0 = X(m.t0), x1 = X(m.t1), s = toward(m.a, m.b), y0 = laneY(m.a) + 10 * s;
  let y1 = laneY(m.b) - 10 * s;
  if (m.lost) {
    const f = .42, xe = x0 + Math.min(x1 - x0, 30) * f, ye = y0 + (y1 - y0) * f;
    line(x0, y0, xe, ye);
    line(xe - 3, ye - 3, xe + 3, ye + 3); line(xe - 3, ye + 3, xe + 3, ye - 3);
    return [x0, y0, xe, ye];
  }
  strong ? arrow(x0, y0, x1, y1) : line(x0, y0, x1, y1);
  return [x0, y0, x1, y1];
}

function draw() {
  const { w } = view, right = LEFT + w, t0 = timeAt(LEFT), t1 = timeAt(right);
  hits = []; named = [];
  g.clearRect(0, 0, right + 4, view.h);
  g.textBaseline = 'middle';
  const top = AXIS, bottom = view.h - FOLDS;
  g.save(); g.beginPath(); g.rect(LEFT, 0, w + 4, view.h); g.clip();

  const numbers = layout();

  // Folded time, then the axis.
  const closed = [];
  for (const [a, b] of view.scale.folds) {
    const xa = X(a) + 5, xb = X(b) - 5;
    if (xb < LEFT || xa > right || xb - xa < 8) continue;
    if ((xb - xa) / (b - a) > .002) continue;             // two pixels a millisecond: no longer folded
    closed.push([a, b]);
    g.fillStyle = ink.wash; g.fillRect(xa, top, xb - xa, bottom - top);
    const d = b - a, s = !run.timed ? `${d / 1000} events` : d >= 1e6 ? (d / 1e6).toFixed(1) + ' s' : Math.round(d / 1000) + ' ms';
    g.font = '400 12px "Page Sans"';
    if (g.measureText(s).width + 6 < xb - xa) text(s, (xa + xb) / 2, bottom + 10, ink.ink3, 12, 'center');
  }
  const folded = (t) => closed.some(([a, b]) => a < t && t < b);
  axis(t0, t1, top, bottom);

  // Faults that last.
  const spanLabels = [];
  for (const s of run.spans) {
    const xa = Math.max(X(s.from), LEFT - 8), xb = Math.min(X(s.to), right + 8), y = laneY(s.n) - view.node / 2;
    if (xb < LEFT || xa > right) continue;
    const slow = s.kind === 'slow';
    if (slow) { g.fillStyle = ink.line2; g.fillRect(xa, laneY(s.n) + 15, xb - xa, 3); }
    else hatch(xa, y + 2, xb - xa, view.node - 6, ink.line2);
    spanLabels.push([spanLabel(s), X(s.from) < LEFT ? LEFT - 10 : X(s.from), laneY(s.n) - 30, xb]);
  }

  // Messages and syncs: one by one where there is room, else as density.
  const told = new Set(), now = new Set();
  run.story.forEach((s, k) => { for (const i of [s.i, ...s.also]) { told.add(i); if (k === step) now.add(i); } });
  const crowd = new Map(run.nodes.map((n) => [n, new Float32Array(Math.ceil(w / 3) + 2)]));
  const count = (n, x) => { const k = ((x - LEFT) / 3) | 0, d = crowd.get(n); if (k >= 0 && k < d.length) d[k]++; };
  g.lineWidth = 1; g.strokeStyle = t1 - t0 > 300e3 && view.mode === 'real' ? ink.line : ink.line2; g.fillStyle = ink.line2;
  const { messages } = model;
  let lo = 0, hi = messages.length;
  while (lo < hi) { const m = (lo + hi) >> 1; messages[m].t0 < t0 - 300e3 ? (lo = m + 1) : (hi = m); }
  const strong = [], drawn = new Map();
  const far = view.mode === 'story' && view.b - view.a > (view.scale.U.at(-1) - view.scale.U[0]) / 2;
  for (let k = lo; k < messages.length && messages[k].t0 <= t1; k++) {
    const m = messages[k];
    if (m.t1 < t0) continue;
    if (told.has(m.r) || told.has(m.s) && m.lost || m.s === chosen || m.r === chosen) { strong.push(m); continue; }
    if (shown ? !shown[m.s] && !shown[m.r] : far) continue;
    const x0 = X(m.t0);
    const link = m.a * 64 + m.b;
    if (X(m.t1) - x0 < 3 || folded(m.t0) || x0 - (drawn.get(link) ?? -99) < 6) { count(m.a, x0); continue; }
    drawn.set(link, x0);
    hits.push({ m, p: message(m, false) });
  }
  for (const [n, lane] of model.nodes) {
    const y = laneY(n);
    let before = -9;
    g.strokeStyle = ink.ink3;
    for (const i of lane.io) {
      const e = E[i];
      if (e.t < t0) continue;
      if (e.t > t1) break;
      if (shown && !shown[i]) continue;
      const x = X(e.t);
      if (e.do !== 'sync' && e.do !== 'sync_dir' || x - before < 3 || folded(e.t)) { count(n, x); continue; }
      before = x; line(x, y + 12, x, y + 19);
    }
    let dot = -9;
    for (const i of lane.log) {
      const x = X(E[i].t);
      if (x - dot < 4 || shown && !shown[i]) continue;
      g.fillStyle = ink.t1; g.fillRect(x - 1.5, y - 10, 3, 3); dot = x;
    }
    g.fillStyle = ink.line2;
    crowd.get(n).forEach((c, k) => { if (c > 1 && t1 - t0 > 60e3) { const h = Math.min(12, 2 + 2.2 * Math.log2(c)); g.fillRect(LEFT + k * 3, y + 24 - h / 2, 2, h); } });
  }

  if (shown) for (const i of found(t0, t1)) {
    const [x, y] = place(i);
    g.fillStyle = ink.ink; g.fillRect(x - .75, y + (E[i].c ? -9 : 12), 1.5, E[i].c ? 4 : 9);
  }

  // Who was what.
  for (const [n, lane] of model.nodes) for (const s of lane.spans) {
    const xa = Math.max(X(s.t0), LEFT - 20), xb = Math.min(X(s.t1), right + 20), y = laneY(n);
    if (xb < LEFT || xa > right) continue;
    role(s, xa, xb, y);
  }

  // Close by, the events say what they are.
  const close = t1 - t0 < 60e3;
  if (close) for (const [n, lane] of model.nodes) {
    let free = LEFT, dot = -9;
    const y = laneY(n), from = firstFrom(t0);
    for (let i = from; i < E.length && E[i].t <= t1; i++) {
      const e = E[i];
      if (e.n !== n || shown && !shown[i]) continue;
      const x = X(e.t);
      if (e.k === 'commit' && x - dot > 5 && !named.some(([a, b, at]) => at === y && a < x && x < b)) { g.fillStyle = ink.paper; g.beginPath(); g.arc(x, y, 2.2, 0, 7); g.fill(); dot = x; }
      if (!SAID.has(e.k) && !(e.k === 'io' && e.do !== 'sync_dir')) continue;
      const words = e.k === 'io' ? `${e.do} ${e.file}` : e.x.replace(/ term=\d+$/, '').slice(0, 80);
      g.font = '400 11px "Page Sans"';
      const wide = g.measureText(words).width;
      if (x < free) continue;
      text(words, x, y + 27, ink.ink2, 11); free = x + wide + 8;
    }
  }

  // Clients.
  const plainLabels = [];
  for (const c of view.clients) for (const op of model.clients.get(c)) {
    if (op.t1 < t0 || op.t0 > t1) continue;
    const x0 = X(op.t0), open = op.t1 === Infinity, x1 = open ? Math.min(X(model.end), right) : X(op.t1), y = clientY(c), e = E[op.ask], a = open ? null : E[op.ans];
    const mine = told.has(op.ask) || told.has(op.ans) || chosen === op.ask || chosen === op.ans;
    if (!mine && shown && !shown[op.ask]) continue;
    if (mine) { strong.push({ op, x0, x1, y, e, a }); continue; }
    g.fillStyle = open || !a.ok ? ink.paper : ink.line2; g.strokeStyle = ink.line2;
    box(x0, y - 4, Math.max(1.5, x1 - x0 - 1), 8, 2); g.fill(); if (open || !a.ok) g.stroke();
    if (x1 - x0 > 90 && t1 - t0 < 60e3 && claim(plainLabels, x0, y, x1 - x0)) text(label(e, a), x0 + 6, y, ink.ink2, 11);
  }
  for (const s of strong) {
    const bad = run.story.some((k) => (k.tone === 'wrong' || k.tone === 'end') && (s.op ? k.i === s.op.ans || k.i === s.op.ask : k.i === s.r || k.also.includes(s.r) && k.tone === 'wrong'));
    if (s.op) operation(Object.assign(s, { bad }));
    else {
      const live = step < 0 || now.has(s.r) || s.r === chosen || s.s === chosen;
      g.strokeStyle = g.fillStyle = bad ? ink.wrong : live ? ink.ink : ink.ink3; g.lineWidth = live && step >= 0 ? 2 : 1.4;
      hits.push({ m: s, p: message(s, true) });
    }
  }
  // Where there is no room for all labels, those of the violation come first.
  const bars = strong.filter((s) => s.op), strongLabels = [];
  for (const s of bars.sort((a, b) => b.bad - a.bad))
    labelOperation(s, numbers.filter((p) => p.y === s.y).map((p) => p.x), bars.filter((b) => b !== s && b.y === s.y), strongLabels);
  g.lineWidth = 1;

  if (chosen >= 0 && E[chosen].t >= t0 && E[chosen].t <= t1) {
    const x = X(E[chosen].t);
    g.strokeStyle = ink.ink3; g.setLineDash([2, 3]); line(x, top, x, bottom); g.setLineDash([]);
  }
  for (const [words, x, y, end] of spanLabels) {
    g.font = '500 12px "Page Sans"';
    const wide = g.measureText(words).width, row = numbers.filter((p) => p.y === y), mine = row.find((p) => Math.abs(p.x0 - x) < .5);
    const at = (mine ? mine.x : x) + 16;
    if (at + wide > end || row.some((p) => p !== mine && p.x > at - 14 && p.x < at + wide + 12)) continue;
    g.fillStyle = ink.paper; g.fillRect(at - 4, y - 8, wide + 10, 16);
    text(words, at, y + .5, ink.ink2, 12, 'left', 500);
  }
  pins(numbers);
  g.restore();

  for (const n of run.nodes) text('n' + n, 2, laneY(n), ink.ink, 14, 'left', 600);
  for (const c of view.clients) text(clientName(c), 2, clientY(c), ink.ink2, 12.5);
  $('#window').textContent = run.timed ? `${ms(Math.max(t0, 0))} to ${ms(Math.min(t1, model.end))} ms` : '';
}

/** What the filter lets through, at most one a pixel and lane. */
function* found(t0, t1) {
  const last = {};
  for (let i = firstFrom(t0); i < E.length && E[i].t <= t1; i++) {
    if (!shown[i]) continue;
    const x = X(E[i].t) | 0, lane = who(E[i]);
    if (lane && last[lane] !== x) { last[lane] = x; yield i; }
  }
}

function axis(t0, t1, top, bottom) {
  if (view.mode === 'story' && view.b - view.a > .4) {
    let free = LEFT;
    g.strokeStyle = ink.line;
    for (const s of run.story) {
      const x = X(E[s.i].t), label = run.timed ? (E[s.i].t / 1000).toFixed(1) : '';
      if (x < LEFT || x > LEFT + view.w) continue;
      g.font = '400 12px "Page Sans"';
      const half = g.measureText(label).width / 2;
      if (x - half < free) continue;
      line(x, top - 3, x, bottom);
      text(label, Math.min(x, LEFT + view.w - half), 12, ink.ink2, 12, 'center');
      free = x + half + 10;
    }
    return;
  }
  const span = t1 - t0, raw = span / Math.max(2, view.w / 120), mag = 10 ** Math.floor(Math.log10(raw));
  const unit = [1, 2, 5, 10].map((k) => k * mag).find((k) => k >= raw) || mag * 10;
  g.strokeStyle = ink.line;
  for (let t = Math.ceil(t0 / unit) * unit; t <= t1; t += unit) {
    const x = X(t);
    line(x, top - 3, x, bottom);
    if (x > LEFT + 24 && x < LEFT + view.w - 24) text((t / 1000).toFixed(unit < 1000 ? 3 : 0) + ' ms', x, 12, ink.ink2, 12, 'center');
  }
}

function role(s, xa, xb, y) {
  const c = termInk(s.term), wide = xb - xa;
  g.lineWidth = 1;
  if (s.role === 'leader') {
    g.fillStyle = c; box(xa, y - 9, wide, 18, 3); g.fill();
    const x = Math.max(xa, LEFT) + 8;
    g.font = '500 12px "Page Sans"';
    for (const words of [`leader of term ${s.term}`, `leader ${s.term}`, `${s.term}`])
      if (g.measureText(words).width + 14 < xb - x + 8) { text(words, x, y + .5, ink['on' + hue(s.term)], 12, 'left', 500); named.push([x - 4, x + g.measureText(words).width + 4, y]); break; }
  } else if (s.role.endsWith('candidate')) {
    g.fillStyle = ink.paper; g.strokeStyle = c; g.lineWidth = 1.5; box(xa, y - 5, Math.max(wide, 2), 10, 2); g.fill(); g.stroke();
  } else if (s.role === 'follower') {
    g.fillStyle = s.term ? c : ink.ink3; g.globalAlpha = .55; g.fillRect(xa, y - 2, Math.max(wide, 1), 4); g.globalAlpha = 1;
  } else {
    g.strokeStyle = s.role === 'refused' ? ink.wrong : ink.ink3; g.setLineDash(s.role === 'opening' ? [5, 3] : [1, 4]); line(xa, y, xb, y); g.setLineDash([]);
    const word = { down: 'down', opening: 'opening', refused: 'refuses to open' }[s.role];
    g.font = '400 12px "Page Sans"';
    if (wide > g.measureText(word).width + 14) { g.fillStyle = ink.paper; const m = g.measureText(word).width; g.fillRect((xa + xb - m) / 2 - 4, y - 8, m + 8, 16); text(word, (xa + xb) / 2, y, s.role === 'refused' ? ink.wrong : ink.ink2, 12, 'center'); }
  }
  g.lineWidth = 1;
}

const spanLabel = (s) => (s.kind === 'slow' ? 'slow disk' : s.whole ? 'partitioned' : 'outgoing messages lost');
/** An operation of real programs, with its process and the nodes that may have answered it. */
function programLabel(e, a) {
  const nodes = a?.by ? [a.by] : a?.by_one_of, outcome = a && !a.ok ? a.x.split(' ')[0] + ' ' : '';
  const place = nodes ? ' at ' + nodes.map((n) => 'n' + n).join(' or ') : e.to ? ` at n${e.to}` : '';
  return `${e.process}: ${outcome}${(a ?? e).text.slice(0, 32)}${place}`;
}
const label = (e, a) => ofPrograms() ? programLabel(e, a) : `${e.do} k${e.key}` + (!a ? ', no answer' : !a.ok ? ', refused' : a.version != null ? ` → version ${a.version}` : a.value != null ? ` → ${a.value}` : ', done');
function operation({ x0, x1, y, a, bad }) {
  const c = bad ? ink.wrong : ink.ink;
  g.strokeStyle = c; g.lineWidth = 1;
  if (a && a.by) {                                       // who answered
    g.fillStyle = c; g.lineWidth = 1.4;
    arrow(X(a.t - 300), laneY(a.by) + 10, x1, y - 5);
  }
  g.fillStyle = c; box(x0, y - 3.5, Math.max(3, x1 - x0), 7, 2); g.fill();
}
/** Reserves a part of a row, unless another label has some of it. */
function claim(taken, x, y, wide) {
  const free = taken.every((t) => t.y !== y || t.x + t.wide <= x || x + wide <= t.x);
  if (free) taken.push({ x, y, wide });
  return free;
}
function labelOperation({ x0, x1, y, e, a, bad }, near, bars, taken) {
  const words = label(e, a), c = bad ? ink.wrong : ink.ink;
  g.font = '500 12px "Page Sans"';
  const wide = g.measureText(words).width;
  const after = x1 + 24, before = Math.min(x0 + 4, ...near.filter((p) => p > x0 - wide - 28)) - wide - 16;
  const places = [after, before, ...x1 - x0 > wide + 40 ? [(x0 + x1 - wide) / 2] : []].filter((x) => x > LEFT && x + wide + 6 < LEFT + view.w);
  const clear = places.filter((x) => near.every((p) => p < x - 12 || p > x + wide + 12) && bars.every((b) => b.x1 < x || b.x0 > x + wide));
  const x = [...clear, ...bad ? places : []].find((x) => claim(taken, x - 3, y, wide + 6));
  if (x === undefined) return;
  g.fillStyle = ink.paper; g.fillRect(x - 3, y - 8, wide + 6, 16);
  text(words, x, y, c, 12, 'left', 500);
}

function place(i) {
  const e = E[i];
  if (e.c) return view.clients.includes(e.c) ? [X(e.t), clientY(e.c), 0] : [X(e.t), AXIS + 8, 0];
  const n = e.n || e.to;
  return n ? [X(e.t), laneY(n), 30] : [X(e.t), AXIS + 8, 0];
}
/** Where the numbers go: in order, never on top of one another, never outside. */
function layout() {
  const rows = new Map(), right = LEFT + view.w - 12;
  run.story.forEach((s, k) => {
    const [x0, y0, up] = place(s.i);
    if (x0 < LEFT - 12 || x0 > right + 24) return;
    const y = y0 - up, row = rows.get(y) || [];
    row.push({ s, k, x0, y0, up, y, x: Math.max(up ? x0 : x0 + 9, row.length ? row.at(-1).x + 23 : -99) });
    rows.set(y, row);
  });
  for (const row of rows.values()) {
    let limit = right;
    for (let j = row.length - 1; j >= 0 && row[j].x > limit; j--, limit -= 23) row[j].x = limit;
  }
  return [...rows.values()].flat();
}
function pins(all) {
  for (const { s, k, x0, y0, up, y, x } of all) {
    const bad = s.tone === 'wrong' || s.tone === 'end', c = bad ? ink.wrong : s.tone === 'fault' ? ink.ink2 : ink.ink;
    if (up) { g.strokeStyle = c; g.lineWidth = 1.5; g.beginPath(); g.moveTo(x, y + 9); g.lineTo(x0, y0 - 9); g.stroke(); }
    g.lineWidth = 1.5; g.strokeStyle = c; g.fillStyle = s.tone === 'fault' || bad ? c : ink.paper;
    const r = k === step ? 11 : 9.5;
    box(x - r, y - r, 2 * r, 2 * r, s.tone === 'fault' ? 3.5 : r); g.fill(); g.stroke();
    if (k === step) { g.lineWidth = 1; g.strokeStyle = c; box(x - r - 3, y - r - 3, 2 * r + 6, 2 * r + 6, s.tone === 'fault' ? 6 : r + 3); g.stroke(); }
    text(String(k + 1), x, y + .5, s.tone === 'fault' || bad ? ink.paper : ink.ink, 11, 'center', 600);
    hits.push({ i: s.i, p: [x, y] });
  }
}

// --------------------------------------------------------------- pointing

function under(x, y) {
  for (const h of hits) if (h.i !== undefined && Math.hypot(h.p[0] - x, h.p[1] - y) < 12) return h.i;
  for (const c of view.clients) if (Math.abs(clientY(c) - y) < 9)
    for (const op of model.clients.get(c)) if (x >= X(op.t0) - 2 && x <= X(Math.min(op.t1, model.end)) + 2) return op.ans ?? op.ask;
  const t0 = timeAt(x - 4), t1 = timeAt(x + 4), mid = timeAt(x);
  for (const n of run.nodes) if (Math.abs(laneY(n) - y) < 22) {
    let best = -1;
    for (let i = firstFrom(t0); i < E.length && E[i].t <= t1; i++)
      if (E[i].n === n && (!shown || shown[i]) && (best < 0 || Math.abs(E[i].t - mid) <= Math.abs(E[best].t - mid))) best = i;
    if (best >= 0) return best;
  }
  let best = -1, near = 5;
  for (const h of hits) if (h.m) {
    const [ax, ay, bx, by] = h.p, l = (bx - ax) ** 2 + (by - ay) ** 2 || 1;
    const k = clamp(((x - ax) * (bx - ax) + (y - ay) * (by - ay)) / l, 0, 1), d = Math.hypot(ax + k * (bx - ax) - x, ay + k * (by - ay) - y);
    if (d < near) { near = d; best = h.m.r ?? h.m.s; }
  }
  return best;
}
/** The labels of all faults and operations at a point. The picture leaves out those without room. */
function labelsUnder(x, y) {
  const covers = (t0, t1) => x >= Math.max(X(t0) - 2, LEFT - 8) && x <= X(Math.min(t1, model.end)) + 3;
  const spans = run.spans.filter((s) => Math.abs(laneY(s.n) - y) < view.node / 2 && covers(s.from, s.to));
  const ops = view.clients.filter((c) => Math.abs(clientY(c) - y) < 9).flatMap((c) => model.clients.get(c).filter((op) => covers(op.t0, op.t1)));
  // An operation of the story may lie under many others.
  const isTold = (op) => run.story.some((s) => [s.i, ...s.also].some((i) => i === op.ask || i === op.ans));
  return [...spans.map((s) => `n${s.n}: ${spanLabel(s)}`), ...ops.filter((op, k) => k === 0 || isTold(op)).map((op) => label(E[op.ask], E[op.ans]))];
}
const who = (e) => (e.n ? 'n' + e.n : e.c ? clientName(e.c) : '');
function hint(i) {
  const e = E[i], more = [];
  if (e.msg !== undefined) { const s = E[e.msg]; more.push(`n${s.n} ${s.x}`, `${((e.t - s.t) / 1000).toFixed(2)} ms in transit`); }
  if (e.k === 'role' && e.why) more.push(e.why);
  if (e.k === 'drop') more.push({ partition: 'dropped by a partition', loss: 'lost in transit', down: 'its receiver was down' }[e.why] || e.why);
  if (e.ask !== undefined) { const a = E[e.ask]; more.push(a.x, e.by ? `answered by n${e.by} after ${((e.t - a.t) / 1000).toFixed(2)} ms` : ''); }
  if (model.was.has(i)) more.push(model.was.get(i));
  return [who(e), e.x, more.filter(Boolean)];
}
canvas.addEventListener('pointermove', (ev) => {
  const r = canvas.getBoundingClientRect(), tip = $('#tip');
  if (drag) {
    if (Math.abs(ev.clientX - drag.x) > 3) drag.moved = true;
    const d = ((drag.x - ev.clientX) / view.w) * (drag.b - drag.a);
    jump(drag.a + d, drag.b + d); tip.hidden = true; return;
  }
  const i = under(ev.clientX - r.left, ev.clientY - r.top);
  const labels = labelsUnder(ev.clientX - r.left, ev.clientY - r.top);
  tip.hidden = i < 0 && !labels.length;
  canvas.style.cursor = i < 0 ? '' : 'pointer';
  if (tip.hidden) return;
  tip.replaceChildren(...labels.map((words) => make('small', {}, words)));
  if (i >= 0) {
    const [node, what, more] = hint(i);
    tip.prepend(make('small', {}, `${run.timed ? ms(E[i].t) + ' ms' : ''}  ${node}`), what, ...more.map((m) => make('small', {}, m)));
  }
  tip.style.left = Math.min(ev.clientX + 14, innerWidth - tip.offsetWidth - 8) + 'px';
  tip.style.top = Math.min(ev.clientY + 16, innerHeight - tip.offsetHeight - 8) + 'px';
});
canvas.addEventListener('pointerleave', () => { $('#tip').hidden = true; });
let drag = null;
canvas.addEventListener('pointerdown', (ev) => { if (ev.button === 0) { drag = { x: ev.clientX, a: view.a, b: view.b }; canvas.setPointerCapture(ev.pointerId); } });
canvas.addEventListener('pointerup', (ev) => {
  const d = drag; drag = null;
  if (!d || d.moved) return;
  const r = canvas.getBoundingClientRect(), i = under(ev.clientX - r.left, ev.clientY - r.top);
  if (i >= 0) choose(i);
});
canvas.addEventListener('dblclick', (ev) => zoom(.35, (ev.clientX - canvas.getBoundingClientRect().left - LEFT) / view.w));
canvas.addEventListener('wheel', (ev) => {
  const across = Math.abs(ev.deltaX) > Math.abs(ev.deltaY) || ev.shiftKey, close = ev.ctrlKey || ev.metaKey || ev.altKey;
  if (!across && !close) return;                          // the page scrolls
  ev.preventDefault();
  const w = view.b - view.a;
  if (close) {
    const at = (ev.clientX - canvas.getBoundingClientRect().left - LEFT) / view.w, f = Math.exp(clamp(ev.deltaY, -60, 60) / 120), c = view.a + w * at;
    jump(c - w * f * at, c + w * f * (1 - at));
  } else { const d = ((ev.deltaX || ev.deltaY) / view.w) * w; jump(view.a + d, view.b + d); }
}, { passive: false });

/** Everything follows the chosen event: story, picture, disk, list, address. */
function choose(i, { scroll = true, link = true } = {}) {
  chosen = i;
  step = run.story.findIndex((s) => s.i === i);
  const e = E[i], u = between(view.scale.T, view.scale.U, e.t);
  document.querySelectorAll('#story li').forEach((li, k) => li.setAttribute('aria-current', k === step));
  if (u < view.a || u > view.b) { const w = view.b - view.a; show(u - w / 2, u + w / 2); }
  const [node, what, more] = hint(i);
  $('#chosen').replaceChildren(make('span', { className: 'was' }, run.timed ? ms(e.t) + ' ms' : '', ' ', node), make('code', {}, what),
    make('span', { className: 'was' }, more.at(-1) || ''), make('span', { className: 'push' }),
    copier('Copy link', () => location.href.split('#')[0] + '#' + i));
  if (link) history.replaceState(null, '', '#' + i);
  panel(e.n || (e.k === 'step' && e.to) || e.by || diskOf || run.nodes[0], i);
  if (scroll) list.reveal(i);
  list.fill(); paint();
}
// ------------------------------------------------------------------- disk

let diskOf = 0;
const SECTOR = 512;
/** A node's files at a moment, from its file operations. */
function files(n, upto) {
  const all = new Map(), writes = new Map();
  for (const i of model.nodes.get(n).io) {
    if (i > upto) break;
    const e = E[i];
    if (e.k === 'crash') {
      for (const f of e.fates) if (!f.kept) {
        const file = all.get(writes.get(f.op)) || [...all.values()].find((x) => x.name === f.file);
        if (file && f.at !== undefined) for (let s = f.at >> 9; s * SECTOR < f.at + f.len; s++) file.s[s] = LOST;
        if (file && f.what === 'create') file.gone = true;
      }
      for (const f of all.values()) { f.s = f.s.map((s) => (s === CACHED ? DURABLE : s)); f.named = true; }
      writes.clear();
      continue;
    }
    if (e.do === 'sync_dir') { if (!e.fault) for (const f of all.values()) f.named = true; continue; }
    if (e.ino === undefined) continue;
    const f = all.get(e.ino) || { name: e.file, s: [], size: 0, named: false, at: i };
    all.set(e.ino, f);
    if (e.do === 'write' || e.do === 'allocate') {
      if (e.crash === 'before' || e.fault && e.fault !== 'short' && e.fault !== 'eio-done') continue;
      for (let s = e.at >> 9; s * SECTOR < e.at + e.len; s++) f.s[s] = CACHED;
      for (let s = 0; s < f.s.length; s++) f.s[s] ??= NONE;
      f.size = Math.max(f.size, e.at + e.len); f.at = i; writes.set(e.op, e.ino);
    } else if (e.do === 'sync') { if (!e.fault && !e.crash) f.s = f.s.map((s) => (s === CACHED ? DURABLE : s)); }
    else if (e.do === 'rename') { for (const [k, o] of all) if (o !== f && o.name === e.to) all.delete(k); f.name = e.to; f.named = false; }
    else if (e.do === 'unlink') all.delete(e.ino);
  }
  return [...all.values()].filter((f) => f.size && !f.gone);
}
function panel(n, upto) {
  diskOf = n; panelAt = upto;
  if (ofPrograms()) {
    const [head, lines, top] = printed(n, upto);
    $('#disk').replaceChildren(head, lines);
    if (top) lines.scrollTop = top.offsetTop - lines.offsetTop;
    return;
  }
  const tab = (id, words) => make('button', { 'aria-pressed': tabShown === id, onclick: () => { tabShown = id; panel(diskOf, panelAt); } }, words);
  const head = make('div', { className: 'tools' }, make('div', { className: 'seg' }, tab('logs', run.nodes.length > 1 ? 'Logs' : 'Log'), tab('disk', 'Disk')));
  $('#disk').replaceChildren(head, tabShown === 'disk' ? disk(head, n, upto) : logs(head, upto));
}
let tabShown = 'logs', panelAt = 0;

/** What a node has printed around a moment, and the row to scroll to: what follows matters most. */
function printed(n, upto) {
  const { log } = model.nodes.get(n), next = log.findLastIndex((i) => i <= upto) + 1;
  const head = make('div', { className: 'tools' }, make('h2', {}, 'Log'),
    make('div', { className: 'seg' }, ...run.nodes.map((m) => make('button', { 'aria-pressed': m === n, onclick: () => panel(m, upto) }, 'n' + m))),
    make('span', { className: 'at' }, `at ${ms(E[upto].t)} ms`));
  const AROUND = 100, BEFORE = 4, first = Math.max(0, next - AROUND);
  const rows = log.slice(first, next + AROUND).map((i) => make('div', { className: i > upto ? 'later' : '', onclick: () => choose(i) },
    make('time', {}, ms(E[i].t)), make('code', {}, E[i].x.replace(/^log /, ''))));
  return [head, make('div', { className: 'printed' }, ...(rows.length ? rows : [`n${n} has printed nothing.`])), rows[Math.max(0, next - first - BEFORE)]];
}

/** What every node has in its log at a moment, entry by entry. */
function logs(head, upto) {
  const state = new Map();
  for (const [n, lane] of model.nodes) {
    const s = { log: [], durable: 0, commit: 0, down: false };
    for (const i of lane.events) {
      if (i > upto) break;
      const e = E[i];
      if (e.k === 'append') for (const [term, a, b] of e.e) { s.log.length = Math.min(s.log.length, a); s.durable = Math.min(s.durable, a - 1); for (let k = a; k <= b; k++) s.log[k] = term; }
      else if (e.k === 'up') { s.log = []; for (const [term, a, b] of e.log || []) for (let k = a; k <= b; k++) s.log[k] = term; s.durable = e.last; s.down = false; }
      else if (e.k === 'durable') s.durable = e.ix;
      else if (e.k === 'commit') s.commit = e.ix;
      else if (e.k === 'died' || e.k === 'killed' || e.k === 'crash') { s.down = true; s.commit = 0; }
    }
    state.set(n, s);
  }
  const last = Math.max(1, ...[...state.values()].map((s) => s.log.length - 1)), size = 27, fit = Math.floor(($('#disk').clientWidth - 130) / size);
  const from = Math.max(1, last - fit + 1), h = 20, [term, entry] = run.entry || [];
  let out = '';
  const every = last < 1000 ? 1 : 5;                        // there is room for three digits
  for (let k = from; k <= last; k++) if (k === entry || (k % every === 0 && (every === 1 || Math.abs(k - entry) > 1 || !entry)))
    out += `<text x="${(k - from + .5) * size}" y="10" class="${k === entry ? 'it' : ''}">${k}</text>`;
  [...state].forEach(([, s], r) => {
    const y = 18 + r * (h + 10);
    for (let k = from; k <= last; k++) {
      const t = s.log[k], x = (k - from) * size, ink = `var(--t${hue(t || 1)})`;
      if (!t) { if (k === entry) out += `<rect x="${x + 1.5}" y="${y + .5}" width="${size - 4}" height="${h - 1}" rx="2" fill="none" stroke="var(--wrong)" stroke-dasharray="3 2"/>`; continue; }
      const firm = k <= s.durable;
      out += `<rect x="${x + (firm ? 1 : 1.75)}" y="${y + (firm ? 0 : .75)}" width="${size - (firm ? 3 : 4.5)}" height="${h - (firm ? 0 : 1.5)}" rx="2" ${firm ? `fill="${ink}"` : `fill="none" stroke="${ink}" stroke-width="1.5"`}/>` +
        `<text x="${x + size / 2 - .5}" y="${y + 14}" class="term" style="fill:${firm ? `var(--on${hue(t)})` : 'var(--ink)'}">${t}</text>`;
      if (k <= s.commit) out += `<rect x="${x + 1}" y="${y + h + 2}" width="${size - 3}" height="2.5" fill="var(--ink)"/>`;
      if (k === entry && t !== term) out += `<rect x="${x - .5}" y="${y - 1.5}" width="${size}" height="${h + 3}" rx="3" fill="none" stroke="var(--wrong)" stroke-width="1.5" stroke-dasharray="3 2"/>`;
    }
  });
  const sign = (what, words) => { const s = make('span'); s.innerHTML = `<svg width="14" height="11" style="display:inline;vertical-align:-1px;margin-right:5px">${what}</svg>`; s.append(words); return s; };
  head.append(make('span', { className: 'at' }, run.timed ? `at ${ms(E[upto].t)} ms` : ''), make('span', { className: 'push' }), make('span', { className: 'legend' },
    'number and colour: term', sign('<rect width="14" height="11" rx="2" fill="var(--ink2)"/>', 'durable'), sign('<rect x=".75" y=".75" width="12.5" height="9.5" rx="2" fill="none" stroke="var(--ink2)" stroke-width="1.5"/>', 'not yet durable'),
    sign('<rect y="4" width="14" height="2.5" fill="var(--ink)"/>', 'known to be committed')));
  const body = make('div', { className: 'logs' }), names = make('div');
  for (const [n, s] of state) names.append(make('b', {}, 'n' + n), s.down ? make('span', {}, ' down') : '', make('br'));
  const pic = make('div'); pic.innerHTML = `<svg width="${(last - from + 1) * size}" height="${18 + state.size * (h + 10)}">${out}</svg>`;
  body.append(names, pic);
  return body;
}

function disk(head, n, upto) {
  const all = files(n, upto), loose = (f) => f.s.some((s) => s >= CACHED);
  const rows = all.sort((a, b) => loose(b) - loose(a) || b.at - a.at).slice(0, 6).sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  const most = Math.max(8, ...rows.map((f) => f.s.length)), width = clamp(Math.floor(Math.max(240, $('#disk').clientWidth - 330) / most), 2, 16);
  const seg = make('div', { className: 'seg' }, ...run.nodes.map((m) => make('button', { 'aria-pressed': m === n, onclick: () => panel(m, upto) }, 'n' + m)));
  const sign = (c, words) => { const s = make('span'); s.innerHTML = `<svg width="11" height="11" style="display:inline;vertical-align:-1px;margin-right:5px">${cell(0, 11, c)}</svg>`; s.append(words); return s; };
  head.append(run.nodes.length > 1 ? seg : `of n${n}`, make('span', { className: 'at' }, run.timed ? `at ${ms(E[upto].t)} ms` : ''), make('span', { className: 'push' }),
    make('span', { className: 'legend' }, 'a box is a sector', sign(DURABLE, 'durable'), sign(CACHED, 'only in the page cache'), sign(LOST, 'lost')));
  const table = make('table');
  for (const f of rows) {
    const cached = f.s.filter((s) => s === CACHED).length, lost = f.s.filter((s) => s === LOST).length;
    let cells = '';
    for (let k = 0; k < f.s.length; k++) cells += cell(k * width, width - (width > 4 ? 1.5 : 0), f.s[k]);
    const bar = make('td'); bar.innerHTML = `<svg width="${f.s.length * width}" height="14">${cells}</svg>`;
    const note = make('td');
    if (lost) note.append(make('b', {}, `${lost} of ${f.s.length} sectors lost`));
    else if (cached) note.append(make('em', {}, `${cached === f.s.length ? 'nothing' : `${f.s.length - cached} of ${f.s.length} sectors`} synced`));
    else note.append(`${f.size.toLocaleString('en')} bytes`);
    if (!f.named) note.append(make('em', {}, ', directory entry not synced'));
    table.append(make('tr', {}, make('td', { className: 'mono' }, f.name), bar, note));
  }
  if (!rows.length) table.append(make('tr', {}, make('td', {}, 'Nothing written yet.')));
  return table;
}
// ------------------------------------------------------------------- list

const KINDS = {
  raft: ['role', 'vote', 'append', 'commit', 'apply', 'durable', 'hard_state', 'truncate', 'truncated', 'members', 'restored'],
  logs: ['log'], messages: ['send', 'receive', 'drop', 'packet'], disk: ['io', 'segment', 'saved', 'purged', 'installed', 'given'], clients: ['invoke', 'reply'],
  faults: ['step', 'fault', 'crash', 'killed', 'died', 'poisoned', 'boot', 'up', 'reopened', 'refused', 'recovered', 'decide', 'healed', 'stalled'],
};
const filter = { words: [], nodes: new Set(), kinds: new Set() };
const list = longList(row);
function sift() {
  const kinds = new Set([...filter.kinds].flatMap((k) => KINDS[k]));
  const open = !filter.words.length && !filter.nodes.size && !kinds.size;
  shown = open ? null : new Uint8Array(E.length);
  const rows = [];
  E.forEach((e, i) => {
    if (!open) {
      if (filter.nodes.size && !filter.nodes.has(e.n || e.by || e.to || e.from)) return;
      if (kinds.size && !kinds.has(e.k)) return;
      if (filter.words.length) { const s = `${who(e)} ${e.x}${e.ask === undefined ? '' : ' ' + E[e.ask].x}`; if (!filter.words.every((w) => s.includes(w))) return; }
      shown[i] = 1;
    }
    rows.push(i);
  });
  $('#count').textContent = open ? `${E.length.toLocaleString('en')} events` : `${rows.length.toLocaleString('en')} of ${E.length.toLocaleString('en')} events`;
  list.show(rows, open ? chosen : -1);
  paint();
}
function row(i) {
  const e = E[i], s = run.story.findIndex((s) => s.i === i), what = make('span');
  what.append(...marked(e.x, filter.words));
  const row = make('div', { className: 'row', onclick: () => choose(i, { scroll: false }) },
    make('span', { className: 'no ' + (s >= 0 ? run.story[s].tone : '') }, s >= 0 ? String(s + 1) : ''), make('span', {}, run.timed ? ms(e.t) : String(i)), make('span', {}, who(e)), what);
  if (i === chosen) row.setAttribute('aria-current', 'true');
  return row;
}

// ----------------------------------------------------------------- header

const evidence = () => [...run.facts ?? [], ...run.quoted?.length ? [{ title: 'From the logs', lines: run.quoted }] : []];
function header() {
  const [found, why] = run.title;
  $('#title').append(...prose(found), make('span', {}, ...prose(why || '')));
  $('#run').textContent = `${run.scenario}, seed ${run.seed}` + (run.planted ? `, with seeded bug ${run.planted}` : '');
  if (run.rule) fact('Rule', `${run.promise} `, make('b', {}, `${run.rule} violated`));
  if (run.outside_fault_model) fact('Verdict', `Outside the fault model: ${run.outside_fault_model}.`);
  if (run.waited) fact('Waited', `The cluster waited for an operator: ${run.waited}.`);
  if (run.campaign) fact('Campaign', run.campaign);
  if (run.fix) fact('Fix', run.fix);
  fact('Replay', commandBox(run.replay));
  for (const { title, lines } of evidence()) $('#evidence').append(make('div', {}, make('h3', {}, title), make('pre', {}, lines.join('\n'))));
  $('#evidence').hidden = !evidence().length;
  if (run.beside) beside(run.beside);
  if (run.anomaly) drawAnomaly(run.anomaly);
  const list = $('#story ol');
  run.story.forEach((s, k) => list.append(make('li', { className: s.tone, tabIndex: 0, onclick: () => choose(s.i), onkeydown: (e) => e.key === 'Enter' && choose(s.i) },
    make('span', { className: 'pin ' + s.tone }, String(k + 1)),
    make('p', {}, ...prose(s.text), ' ', run.timed ? make('time', {}, ms(E[s.i].t)) : ''))));
  const few = (c, all) => (all.length > 1 ? `${c}${all[0]} ${all.length > 2 ? 'to' : 'and'} ${c}${all.at(-1)} are ` : `${c}${all[0]} is `), several = (all, one) => (all.length > 1 ? one + 's' : 'a ' + one);
  $('#story').append(make('p', { className: 'gloss' }, few('n', run.nodes) + several(run.nodes, 'node') +
    (ofPrograms() ? `; the clients are ${run.client_names.join(', ')}` : run.clients.length ? `, ${few('c', run.clients)}${several(run.clients, 'client')}, k0 is a key` : '') + '.' + (run.notation ? ` ${run.notation}` : '') + (run.timed ? ' Times are in milliseconds.' : '')));
  $('#all').append(make('details', { id: 'plan' }, make('summary', {}, 'The plan of this run'), make('pre', {}, run.plan)));
  if (!run.timed) $('[data-time]').parentNode.hidden = true;
  issueText(markdown);
}
/** Where the nearest run that passes parts from this one. */
function beside({ without, i, there }) {
  const here = [];
  for (let k = i; k < E.length && here.length < there.length; k++) if (E[k].k !== 'step') here.push(E[k]);
  const column = (name, events) => make('div', {}, make('h3', {}, name), make('pre', {}, events.map((e) =>
    `${run.timed ? ms(e.t).padStart(9) + '  ' : ''}${who(e).padEnd(3)} ${e.x}`).join('\n')));
  $('#beside').append(make('h2', {}, 'The nearest run that passes is the same without ', ...prose(without), '. They diverge here:'),
    column('This run', here), column('The passing run', there));
  $('#beside').hidden = false;
}
const markdown = () => [`**${run.title[0]}** ${run.title[1] || ''}`, '',
  run.rule ? `\`${run.rule}\`: ${run.promise}` : '', `${run.scenario}, seed ${run.seed}${run.planted ? `, with seeded bug \`${run.planted}\`` : ''}`, '', '```text', run.replay, '```', '',
  ...run.story.map((s, k) => `${k + 1}. ${run.timed ? ms(E[s.i].t) + ' ms: ' : ''}${s.text}`), '', ...(run.fix ? [`Fix: ${run.fix}`, ''] : []),
  ...(run.anomaly ? ['```text', ...anomalyLines(run.anomaly), '```', ''] : []),
  ...evidence().flatMap(({ title, lines }) => [`${title}:`, '', '```text', ...lines, '```', '']),
  '<details><summary>Trace of these events</summary>', '', '```text', ...run.story.map((s) => `${ms(E[s.i].t).padStart(11)} ${who(E[s.i]).padEnd(4)}${E[s.i].x}`), '```', '', '</details>', '',
  '<details><summary>The plan</summary>', '', '```text', run.plan, '```', '', '</details>'].join('\n');

/** Every sign of the picture, in words. */
function legend() {
  const sign = (svg, words) => { const one = make('span', {}); one.innerHTML = `<svg width="22" height="12" viewBox="0 0 22 12" aria-hidden="true">${svg}</svg>`; one.append(words); return one; };
  const line = (more) => `<path d="M0 6H22" fill="none" stroke="currentColor" ${more}/>`;
  $('#signs').replaceChildren(...(ofPrograms() ? [
    sign(line('stroke-width="3" opacity=".6"'), 'running'), sign('<path d="M4 6h3M10 6h3M16 6h3" stroke="var(--t1)" stroke-width="3"/>', 'log lines')] : [
    sign('<rect y="1" width="22" height="10" rx="2" fill="currentColor"/>', 'leader'), sign(line('stroke-width="3" opacity=".6"'), 'follower'),
    sign('<rect x="1" y="2" width="20" height="8" rx="2" fill="none" stroke="currentColor" stroke-width="1.5"/>', 'candidate')]),
    sign(line('stroke-dasharray="1 4"'), 'down'), sign(line('stroke-dasharray="5 3"'), 'opening'),
    sign('<path d="M2 11 12 1M8 11 18 1M14 11 22 3M0 7 6 1" stroke="currentColor" opacity=".6"/>', 'partitioned'),
    sign('<path d="M0 8H22" stroke="currentColor" stroke-width="3" opacity=".35"/>', 'slow disk'),
    sign('<path d="M0 11 12 5M9 2l6 6M9 8l6-6" stroke="currentColor"/>', 'lost'),
    sign('<path d="M4 2v8M11 2v8M18 2v8" stroke="currentColor"/>', 'sync'),
    sign('<path d="M3 11V7M6 11V3M9 11V5M12 11V1M15 11V4M18 11V8" stroke="currentColor" stroke-width="2" opacity=".5"/>', 'many'));
}

// ------------------------------------------------------------------- keys

const KEYS = [['j k', 'next and previous event of the explanation'], ['← →', 'move through time'], ['+ −', 'zoom; or ⌘ or Ctrl and the wheel; or a double click'], ['0', 'show all'],
  ['t', 'compressed or real time'], ['n p', 'next and previous event of the same node']];
const HOW = 'The numbers refer to the explanation: round for events, square for faults, red for the cause. The colour of a node shows its term. Shaded parts of the time axis are compressed, because no event of the explanation falls there. Zoom in to see all messages, syncs and file operations.';
addEventListener('themed', () => { if (model) { measure(); draw(); } });
function neighbour(d) {
  const lane = E[chosen]?.n && model.nodes.get(E[chosen].n).events;
  if (lane) { const i = lane[lane.indexOf(chosen) + d]; if (i !== undefined) choose(i); }
}
const tell = (k) => choose(run.story[clamp(k, 0, run.story.length - 1)].i);
onKeys(HOW, KEYS, { j: () => tell(step + 1), k: () => tell(step < 0 ? 0 : step - 1), n: () => neighbour(1), p: () => neighbour(-1),
  '+': () => zoom(.5), '=': () => zoom(.5), '-': () => zoom(2), 0: () => show(-1e15, 1e15), ArrowLeft: () => pan(-.25), ArrowRight: () => pan(.25),
  t: () => setTime(view.mode === 'story' ? 'real' : 'story') });

// ------------------------------------------------------------------ start

(async () => {
  const began = performance.now();
  ({ run, events: E } = await unpack());
  const read = performance.now();
  model = build(); view = {};
  tabShown = run.shows || 'logs';
  header();
  if (run.timed) legend();
  await document.fonts.ready;
  setTime(run.story.length ? 'story' : 'real');
  switches('nodes', 'Nodes', run.nodes.map((n) => [n, 'n' + n]), filter.nodes, sift);
  switches('kinds', 'Kinds', Object.keys(KINDS).filter((k) => k !== (ofPrograms() ? 'raft' : 'logs')).map((k) => [k, k]), filter.kinds, sift);
  onSearch(ofPrograms() ? 'Search the logs and events' : 'Search, as in the trace: 2/25, sync, c1#3', (words) => { filter.words = words; sift(); });
  for (const b of document.querySelectorAll('[data-time]')) b.onclick = () => setTime(b.dataset.time);
  $('#in').onclick = () => zoom(.5); $('#out').onclick = () => zoom(2); $('#fit').onclick = () => show(-1e15, 1e15);
  new ResizeObserver(() => { if (canvas.clientWidth !== view.seen) { view.seen = canvas.clientWidth; measure(); draw(); } }).observe(canvas);
  sift();
  const linked = /^#(\d+)$/.exec(location.hash), worst = run.story.findLast((s) => s.tone === 'wrong') || run.story.at(-1);
  choose(linked ? clamp(+linked[1], 0, E.length - 1) : run.opens ?? worst?.i ?? E.length - 1, { link: false });
  addEventListener('hashchange', () => choose(clamp(+location.hash.slice(1) || 0, 0, E.length - 1)));
  draw();
  const done = performance.now();
  document.documentElement.dataset.ready = `${(read - began).toFixed(0)} ms to read, ${(done - read).toFixed(0)} ms to draw, ${done.toFixed(0)} ms since navigation`;
})();
