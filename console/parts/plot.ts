/** Creates and styles the uPlot instance of a chart. */
import uPlot from 'uplot'
import 'uplot/dist/uPlot.min.css'
import { clusterNow } from '../api/clock.ts'

interface PlotOptions {
  readonly labels: readonly string[]
  readonly size: { readonly width: number; readonly height: number }
  readonly format: (value: number) => string
}

/** Minimum range of the time axis, so that a few samples are not stretched over the whole width. */
const SECONDS_MIN = 60

/** The possible distances between grid lines. They are whole numbers, because the labels of counts and bytes have no decimals. */
const STEPS = Array.from({ length: 16 }, (_, power) => [1, 2, 5].map((step) => step * 10 ** power)).flat()

const COLOURS = ['--curve-1', '--curve-2', '--curve-3']
/** The dash pattern of each series, so that series can be told apart without colour. The legend in style.css uses the same line styles. */
const DASHES = [[], [6, 3], [2, 2]]

export function createPlot(target: HTMLElement, data: uPlot.AlignedData, { labels, size, format }: PlotOptions): uPlot {
  // Each colour is a function that uPlot evaluates on every redraw, because the theme may have changed.
  const colour = (name: string) => (): string => getComputedStyle(target).getPropertyValue(name)
  const axis = { stroke: colour('--faint'), grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false }, font: '11px system-ui' }
  const options: uPlot.Options = {
    ...size,
    legend: { show: false },
    cursor: { points: { show: false }, drag: { x: false, y: false } },
    scales: {
      x: { range: timesShown },
      y: { range: (_, __, max) => [0, Math.max(2, max * 1.1)] },
    },
    series: [
      {},
      ...labels.map(
        (label, at): uPlot.Series => ({
          label,
          stroke: colour(COLOURS[at] ?? '--curve-1'),
          dash: DASHES[at] ?? [],
          width: 1.5,
          points: { show: false },
        }),
      ),
    ],
    axes: [
      {
        ...axis,
        size: 26,
        space: 80,
        values: (_, times, __, ___, stepS) => times.map((time) => clockOf(time, stepS)),
        grid: { show: false },
      },
      { ...axis, size: 80, incrs: STEPS, values: (_, values) => values.map(format), space: 36 },
    ],
  }
  return new uPlot(options, data, target)
}

function clockOf(seconds: number, stepS: number): string {
  return new Date(seconds * 1000).toLocaleTimeString('en-GB', {
    hour: '2-digit',
    minute: '2-digit',
    ...(stepS < 60 && { second: '2-digit' }),
  })
}

function timesShown({ data: [times] }: uPlot): [number, number] {
  const last = times.at(-1) ?? clusterNow() / 1000
  return [Math.min(times[0] ?? last, last - SECONDS_MIN), last]
}
