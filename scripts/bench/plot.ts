/** Draws line charts and bar charts as SVG. */
import { show } from './report.ts'

export interface Plot {
  readonly title: string
  readonly x: string
  readonly y: string
  readonly points: readonly { readonly x: number; readonly y: number }[]
}

const WIDTH = 560
const HEIGHT = 300
const LEFT = 70
const RIGHT = 20
const TOP = 40
const BOTTOM = 50
const TICKS = 4

/** Draws a line chart with a logarithmic x axis. Zero is placed one decade below the smallest other value. */
export function svgOf({ title, x, y, points }: Plot): string {
  const placeOfZero = Math.min(...points.map((point) => point.x || Number.POSITIVE_INFINITY)) / 10
  const places = points.map((point) => point.x || placeOfZero)
  const xMin = Math.min(...places)
  const span = Math.log(Math.max(...places) / xMin) || 1
  const top = niceAbove(Math.max(...points.map((point) => point.y)))
  const across = (value: number): number => LEFT + (Math.log((value || placeOfZero) / xMin) / span) * (WIDTH - LEFT - RIGHT)
  const up = (value: number): number => HEIGHT - BOTTOM - (value / top) * (HEIGHT - TOP - BOTTOM)
  const parts = [text(WIDTH / 2, 20, 'middle', title), text(WIDTH / 2, HEIGHT - 10, 'middle', x), text(LEFT, TOP - 8, 'middle', y)]
  for (let tick = 0; tick <= TICKS; tick++) {
    const value = (top / TICKS) * tick
    parts.push(
      `<path d="M${LEFT} ${up(value).toFixed(1)}H${WIDTH - RIGHT}" stroke="#ddd"/>`,
      text(LEFT - 8, up(value) + 4, 'end', short(value)),
    )
  }
  for (const point of points) {
    parts.push(`<circle cx="${across(point.x).toFixed(1)}" cy="${up(point.y).toFixed(1)}" r="3" fill="#06c"/>`)
    parts.push(text(across(point.x), HEIGHT - BOTTOM + 18, 'middle', short(point.x)))
  }
  const line = points.map((point) => `${across(point.x).toFixed(1)},${up(point.y).toFixed(1)}`).join(' ')
  parts.push(`<polyline points="${line}" fill="none" stroke="#06c" stroke-width="2"/>`)
  return documentOf(WIDTH, HEIGHT, parts)
}

interface Series {
  readonly label: string
  readonly color: string
}

export interface BarPanel {
  readonly title: string
  readonly unit: string
  /** One value per series. Undefined if the series was not measured. */
  readonly values: readonly (number | undefined)[]
}

const PANEL = { columns: 2, width: 360, height: 100, barWidth: 260, barStep: 20, margin: 20, top: 40, legendWidth: 220 }

/** Draws a legend and a grid of horizontal bar charts. Each panel has its own linear scale, which starts at zero. */
export function barsOf(series: readonly Series[], panels: readonly BarPanel[]): string {
  const { columns, width, height, barWidth, barStep, margin, top } = PANEL
  const parts = legendOf(series)
  for (const [at, { title, unit, values }] of panels.entries()) {
    const [x, y] = [margin + (at % columns) * width, top + Math.floor(at / columns) * height]
    const bars = series.flatMap(({ color }, index) => (values[index] === undefined ? [] : [{ color, value: values[index] }]))
    const scale = barWidth / Math.max(...bars.map(({ value }) => value))
    parts.push(`<g font-weight="bold">${text(x, y + 16, 'start', title)}</g>`)
    parts.push(...bars.map(({ color, value }, row) => bar(x, y + 26 + row * barStep, value * scale, color, `${show(value)} ${unit}`)))
  }
  return documentOf(margin + columns * width, top + Math.ceil(panels.length / columns) * height, parts)
}

/** Draws a line of latencies in ms for each series. On the x axis, p90, p99 and p99.9 are equally far apart. */
export function percentilesOf(
  title: string,
  series: readonly Series[],
  ranks: readonly number[],
  lines: readonly (readonly number[])[],
): string {
  const [width, top] = [PANEL.margin + PANEL.columns * PANEL.width, PANEL.top + TOP]
  const nines = ranks.map((rank) => Math.log((100 - (ranks[0] as number)) / (100 - rank)))
  const across = (at: number): number => LEFT + ((nines[at] as number) / Math.max(...nines)) * (width - LEFT - 2 * RIGHT)
  const maxMs = TICKS * niceAbove(Math.max(...lines.flat()) / TICKS)
  const up = (ms: number): number => HEIGHT - (ms / maxMs) * (HEIGHT - top)
  const parts = [...legendOf(series), `<g font-weight="bold">${text(PANEL.margin, PANEL.top + 16, 'start', title)}</g>`]
  for (let tick = 0; tick <= TICKS; tick++) {
    const ms = (maxMs / TICKS) * tick
    parts.push(
      `<path d="M${LEFT} ${up(ms).toFixed(1)}H${width - RIGHT}" stroke="#ddd"/>`,
      text(LEFT - 8, up(ms) + 4, 'end', `${short(ms)} ms`),
    )
  }
  parts.push(...ranks.map((rank, at) => text(across(at), HEIGHT + 18, 'middle', `p${rank}`)))
  for (const [index, { color }] of series.entries()) {
    const points = (lines[index] ?? []).map((ms, at) => `${across(at).toFixed(1)},${up(ms).toFixed(1)}`)
    parts.push(`<polyline points="${points.join(' ')}" fill="none" stroke="${color}" stroke-width="2.5"/>`)
  }
  return documentOf(width, HEIGHT + TOP, parts)
}

function legendOf(series: readonly Series[]): string[] {
  return series.map(({ label, color }, at) => bar(PANEL.margin + at * PANEL.legendWidth, 12, 14, color, label))
}

function bar(x: number, y: number, length: number, color: string, label: string): string {
  return `<rect x="${x}" y="${y}" width="${length.toFixed(1)}" height="14" fill="${color}"/>${text(x + length + 6, y + 11, 'start', label)}`
}

function text(x: number, y: number, anchor: string, content: string): string {
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" text-anchor="${anchor}">${escape(content)}</text>`
}

function documentOf(width: number, height: number, parts: readonly string[]): string {
  const head = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${height}" font-family="sans-serif" font-size="12">`
  return `${head}\n<rect width="100%" height="100%" fill="#fff"/>\n${parts.join('\n')}\n</svg>\n`
}

function niceAbove(value: number): number {
  const power = 10 ** Math.floor(Math.log10(value || 1))
  return ([1, 2, 4, 5, 10].find((step) => step * power >= value) ?? 10) * power
}

function short(value: number): string {
  return Number.isInteger(value) ? String(value) : String(Number(value.toPrecision(3)))
}

function escape(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')
}
