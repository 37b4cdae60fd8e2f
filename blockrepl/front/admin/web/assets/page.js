// Comes from: /web/news, which it polls. Does: changes what differs on the page,
// so that a selection, the focus and a reader's place stay. Goes to: the page, and three charts.
"use strict";

const main = document.getElementById("main");
const stale = document.getElementById("stale");

// sync makes the children of `old` those of `next`, and keeps the nodes that are alike.
function sync(old, next) {
  const want = [...next.childNodes];
  want.forEach((node, i) => {
    const have = old.childNodes[i];
    if (!have) {
      old.appendChild(node);
    } else if (have.nodeType !== node.nodeType || have.nodeName !== node.nodeName) {
      old.replaceChild(node, have);
    } else if (node.nodeType !== Node.ELEMENT_NODE) {
      if (have.data !== node.data) have.data = node.data;
    } else if (node.nodeName !== "OUTPUT" && !(node.id === "charts" && have.id === "charts")) { // showMoment and draw own those
      if (node.nodeName === "DETAILS") node.open = have.open;
      for (const { name } of [...have.attributes]) if (!node.hasAttribute(name)) have.removeAttribute(name);
      for (const { name, value } of node.attributes) if (have.getAttribute(name) !== value) have.setAttribute(name, value);
      sync(have, node);
    }
  });
  while (old.childNodes.length > want.length) old.lastChild.remove();
}

// withOffset formats a time as the commands do, because local times repeat when daylight saving ends.
function withOffset(date) {
  const ahead = -date.getTimezoneOffset() * 60000;
  const shown = (ms) => new Date(ms).toISOString().slice(0, 19).replace("T", " ");
  return shown(+date + ahead) + (ahead < 0 ? "-" : "+") + shown(Math.abs(ahead)).slice(11, 16);
}

// timeInText matches a time that a server has put into a text, in its own zone.
const timeInText = /\b\d{4}-\d\d-\d\d \d\d:\d\d:\d\d[+-]\d\d:\d\d\b/g;

// local writes times as they are where the reader is. Commands and names stay as they are.
function local(root) {
  for (const t of root.querySelectorAll("time")) t.textContent = withOffset(new Date(t.dateTime));
  const texts = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const node = texts.currentNode;
    if (node.data.search(timeInText) < 0 || node.parentElement?.closest("code, th, time")) continue;
    node.data = node.data.replace(timeInText, (text) => {
      const date = new Date(text.replace(" ", "T"));
      const exists = !isNaN(date) && new Date(text.slice(0, 10)).toJSON()?.startsWith(text.slice(0, 10)); // Date would take 30 February
      return exists ? withOffset(date) : text;
    });
  }
}

// copy also works where the page has no TLS, and browsers offer no clipboard.
function copy(text, button) {
  const area = document.createElement("textarea");
  area.value = text;
  document.body.append(area);
  area.select();
  const done = document.execCommand("copy");
  area.remove();
  button.focus();
  button.textContent = done ? "Copied" : "Select it";
  setTimeout(() => { button.textContent = "Copy"; }, 1500);
}

main.addEventListener("click", (e) => {
  if (e.target.matches("button.copy")) copy(e.target.previousElementSibling.textContent, e.target);
  const axis = e.target.closest("#timeline svg");
  if (axis && !e.target.closest("a")) {
    const slider = axis.nextElementSibling, box = axis.getBoundingClientRect();
    slider.value = Number(slider.min) + (slider.max - slider.min) * (e.clientX - box.left) / box.width;
    showMoment();
  }
});

// showMoment displays the time that the timeline's slider points at.
function showMoment() {
  const slider = main.querySelector("#timeline [type=range]");
  if (!slider) return;
  const output = slider.form.querySelector("output");
  output.ariaLive = "off"; // the slider announces its own value
  output.value = slider.ariaValueText = withOffset(new Date(1000 * slider.value));
}
main.addEventListener("input", showMoment);

// The server reads a typed time in the browser's zone. Empty filters stay out of the address.
main.addEventListener("formdata", ({ formData }) => {
  if (["at", "since", "until", "second"].some((name) => formData.get(name))) formData.set("zone", Intl.DateTimeFormat().resolvedOptions().timeZone);
  for (const [name, value] of [...formData]) if (value === "") formData.delete(name);
});

const short = (u, values) => values.map((v) => v === null ? "" : v >= 1e9 ? v / 1e9 + "G" : v >= 1e6 ? v / 1e6 + "M" : v >= 1e3 ? v / 1e3 + "k" : String(v));
const charts = [
  { id: "requests", lines: { writes: "writes", reads: "reads" } },
  { id: "bytes", lines: { written: "written", read: "read" } },
  { id: "wait", lines: { wait: "median", wait99: "p99" } },
];
const pointsMax = 450;
let points = [];

// draw rebuilds the charts for the current width and colours.
function draw() {
  if (!document.getElementById("charts") || !window.uPlot) return;
  const style = getComputedStyle(document.documentElement);
  // A colour of light-dark() is known only where something is painted with it.
  const colour = (name) => {
    main.style.setProperty("outline-color", `var(${name})`);
    const value = getComputedStyle(main).outlineColor;
    main.style.removeProperty("outline-color");
    return value || style.color;
  };
  const clock = (u, at) => at.map((t) => new Date(1000 * t).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", second: "2-digit", hour12: false }));
  const axis = { stroke: colour("--quiet"), grid: { stroke: colour("--line"), width: 1 }, ticks: { stroke: colour("--line"), width: 1 } };
  const strokes = [colour("--first"), colour("--second")];
  document.getElementById("charts").hidden = false;
  for (const c of charts) {
    const place = document.getElementById(c.id);
    c.plot?.destroy();
    c.plot = new uPlot({
      width: Math.max(240, place.clientWidth), height: 120, cursor: { y: false },
      scales: { y: { range: (u, min, max) => [0, Math.max(1, max * 1.1)] } },
      axes: [{ ...axis, values: clock, space: 80 }, { ...axis, values: short, size: 46 }],
      series: [{ label: "at", value: (u, t) => t === null ? "" : clock(u, [t])[0] }, ...Object.values(c.lines).map((label, i) => ({ label, stroke: strokes[i], width: 2, dash: i ? [6, 4] : undefined,
        value: (u, v) => v === null ? "–" : v.toLocaleString(undefined, { maximumFractionDigits: 1 }) }))],
    }, data(c), place);
  }
}

const data = (c) => [points.map((p) => p.at), ...Object.keys(c.lines).map((key) => points.map((p) => p[key]))];

const pollEvery = 2000; // in ms, like the next two
const staleAfter = 6000; // a server waits some seconds for a peer that hangs
const giveUpAfter = 60000;

function show(update) {
  const next = document.createElement("template");
  next.innerHTML = update.html; // escaped by the server
  local(next.content);
  sync(main, next.content);
  showMoment();
  document.title = update.title;
  stale.hidden = true;
  points = points.concat(update.points).slice(-pointsMax);
  if (charts[0].plot?.root.isConnected) for (const c of charts) c.plot.setData(data(c));
  else draw();
}

function showStale() {
  stale.hidden = false;
  document.title = "(!) no answer";
}

// fetchUpdate returns the page's current state, or null. It raises the banner while it still waits, because a server that
// hangs causes no error.
async function fetchUpdate() {
  const late = setTimeout(showStale, staleAfter);
  try {
    const answer = await fetch("web/news" + location.search,
      { cache: "no-store", headers: { "Last-Point": points.at(-1)?.at ?? 0 }, signal: AbortSignal.timeout(giveUpAfter) });
    return await answer.json();
  } catch {
    showStale();
    return null;
  } finally {
    clearTimeout(late);
  }
}

// poll keeps the page up to date. Hidden tabs wait, except for the plain front page, whose title shows the cluster's health.
async function poll() {
  if (document.hidden && location.search) return document.addEventListener("visibilitychange", poll, { once: true });
  const update = await fetchUpdate();
  setTimeout(poll, pollEvery);
  if (update) show(update);
}

let resized;
addEventListener("resize", () => { clearTimeout(resized); resized = setTimeout(draw, 200); });
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
local(main);
showMoment();
if ("live" in document.body.dataset) poll();
