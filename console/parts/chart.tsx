/** A time-series chart with a legend. uPlot is loaded when the first chart is shown. */
import { useEffect, useRef } from 'preact/hooks'
import type uPlot from 'uplot'
import { utcOffset } from './format.ts'

export interface Curve {
  readonly label: string
  /** One value per entry of `times`; null if the value is unknown. */
  readonly values: readonly (number | null)[]
}

interface ChartProps {
  readonly label: string
  /** Unix time in seconds. */
  readonly times: readonly number[]
  readonly curves: readonly Curve[]
  readonly format: (value: number) => string
}

const HEIGHT_PX = 150

export function Chart({ label, times, curves, format }: ChartProps) {
  const place = useRef<HTMLDivElement>(null)
  const plot = useRef<uPlot | undefined>(undefined)
  const data = [times, ...curves.map(({ values }) => values)] as unknown as uPlot.AlignedData
  const latest = useRef(data)
  latest.current = data
  useEffect(() => {
    const target = place.current
    if (target === null) return
    let isGone = false
    const resized = new ResizeObserver(() => plot.current?.setSize({ width: target.clientWidth, height: HEIGHT_PX }))
    void import('./plot.ts').then(({ createPlot }) => {
      if (isGone) return
      const size = { width: target.clientWidth, height: HEIGHT_PX }
      plot.current = createPlot(target, latest.current, { labels: curves.map((curve) => curve.label), size, format })
      resized.observe(target)
    })
    return () => {
      isGone = true
      resized.disconnect()
      plot.current?.destroy()
    }
  }, [])
  useEffect(() => plot.current?.setData(data), [times, curves])
  return (
    <figure class="chart">
      <figcaption>
        <b>{label}</b> <span class="faint">Times in {utcOffset(new Date())}</span>
      </figcaption>
      <div ref={place} class="plot" aria-hidden="true" />
      <ul class="legend" aria-label={`Legend of ${label}`}>
        {curves.map((curve, at) => (
          <li key={curve.label} class={`curve-${at + 1}`}>
            {curve.label} <span class="faint">{summaryOf(curve, format)}</span>
          </li>
        ))}
      </ul>
    </figure>
  )
}

function summaryOf({ values }: Curve, format: ChartProps['format']): string {
  const known = values.filter((value) => value !== null)
  if (known.length === 0) return 'no data yet'
  const last = values.at(-1) ?? null
  return `now ${last === null ? 'unknown' : format(last)}, peak ${format(Math.max(...known))}`
}
