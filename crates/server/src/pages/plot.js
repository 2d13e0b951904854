// Draws the size of etcd with uPlot, and again when its data, the width or the colours change.
const UNITS = ['B', 'KiB', 'MiB', 'GiB'];
const STEPS = Array.from({ length: 26 }, (_, power) => 2 ** (power + 10));
const clock = new Intl.DateTimeFormat('sv', { timeStyle: 'short' });
const day = new Intl.DateTimeFormat('sv', { dateStyle: 'short' });

function formatBytes(count) {
  if (count == null) return '–';
  const unit = Math.min(UNITS.length - 1, Math.floor(Math.log2(Math.max(count, 1)) / 10));
  return `${Number((count / 1024 ** unit).toFixed(1))} ${UNITS[unit]}`;
}

function makePlot(box) {
  const { from, to, quota, points } = JSON.parse(box.dataset.plot);
  const colour = (name) => getComputedStyle(box).getPropertyValue(name);
  const largest = Math.max(...points[1]);
  // Far below its quota, the curve would be a flat line at the bottom. The meter shows the share then.
  const showsQuota = quota && largest > quota / 8;
  const formatTime = (second) => (to - from > 2 * 86400 ? day.format(second * 1000).slice(5) : clock.format(second * 1000));
  const axis = { stroke: colour('--soft'), font: `12px ${colour('--sans')}`, grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false } };
  const line = { width: 2, value: (plot, count, series, index) => formatBytes(index == null ? plot.data[series].findLast((one) => one != null) : count) };

  const series = [
    { label: 'Time', value: (_, second) => (second == null ? 'latest' : `${day.format(second * 1000)} ${clock.format(second * 1000)}`) },
    { ...line, label: 'On disk', stroke: colour('--busy'), fill: colour('--busy-tint') },
    { ...line, label: 'In use', stroke: colour('--good') },
  ];
  if (showsQuota) {
    series.push({ ...line, label: 'Quota', stroke: colour('--bad'), dash: [6, 4], points: { show: false } });
    points.push(points[0].map(() => quota));
  }
  return new uPlot({
    width: box.clientWidth,
    height: 190,
    series,
    cursor: { drag: { x: false }, y: false },
    scales: { x: { range: [from, to] }, y: { range: [0, showsQuota ? 1.1 * Math.max(quota, largest) : 1.5 * largest] } },
    axes: [
      { ...axis, size: 28, space: 70, values: (_, seconds) => seconds.map(formatTime) },
      { ...axis, size: 68, incrs: STEPS, values: (_, counts) => counts.map(formatBytes) },
    ],
  }, points, box);
}

let plot;
function draw() {
  plot?.destroy();
  const box = document.getElementById('size-plot');
  plot = box && makePlot(box);
}

draw();
// Somebody who reads the values under the pointer isn't disturbed.
document.addEventListener('refreshed', () => plot?.root.matches(':hover') || draw());
addEventListener('resize', draw);
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', draw);
