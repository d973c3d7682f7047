/** Lag history of a group or queue: charts for its page, and a sparkline for a table row. */
import { useRef } from 'preact/hooks'
import { jobRatesOf, type LagCurve, lagsOf, type Reader } from '../api/lags.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Chart } from './chart.tsx'
import { count, preciseSpan } from './format.ts'

const HOUR_S = 3600

interface Sample {
  readonly time: number
  readonly records: number
  readonly ms: number
}

interface LagChartsProps {
  readonly reader: Reader
  /** The current lag: `records` is the number of records, and `ms` is the time lag in milliseconds. */
  readonly records: number
  readonly ms: number
  /** The result of the page's latest poll. Whenever it is a new object, the current lag is added to the charts as a sample. */
  readonly pollResult: unknown
  /** The title of the record count chart. */
  readonly label: string
}

/**
 * The lag charts of a group or a queue. They show the history that the nodes had stored when the page was opened, followed by one sample
 * per poll.
 */
export function LagCharts({ reader, records, ms, pollResult, label }: LagChartsProps) {
  const { value: before } = useLoaded(async (signal) => (await lagsOf([reader], signal))[0], [reader], 0)
  const samples = useRef<{ last: unknown; readonly all: Sample[] }>({ last: undefined, all: [] })
  const { all } = samples.current
  if (samples.current.last !== pollResult) {
    samples.current.last = pollResult
    const time = Date.now() / 1000
    all.push({ time, records, ms })
    while ((all[0]?.time ?? time) < time - HOUR_S) all.shift()
  }
  const opened = all[0]?.time ?? 0
  const from = (all.at(-1)?.time ?? 0) - HOUR_S
  const earlier = (before?.times ?? []).flatMap((time, at) => (time > from && time < opened ? [at] : []))
  const times = [...earlier.map((at) => before?.times[at] ?? 0), ...all.map(({ time }) => time)]
  const valuesOf = (of: 'records' | 'ms'): (number | null)[] => [
    ...earlier.map((at) => before?.[of][at] ?? null),
    ...all.map((one) => one[of]),
  ]
  const [unit, age] =
    reader.topic === undefined ? ['Unread records', 'Age of the oldest unread record'] : ['Ready jobs', 'Age of the oldest unfinished job']
  return (
    <div class="charts">
      {reader.topic !== undefined && <JobRateChart topic={reader.topic} group={reader.group} />}
      <Chart label={label} times={times} curves={[{ label: unit, values: valuesOf('records') }]} format={count} />
      <Chart label="Time lag" times={times} curves={[{ label: age, values: valuesOf('ms') }]} format={preciseSpan} />
    </div>
  )
}

function JobRateChart(queue: Required<Reader>) {
  const { value } = useLoaded((signal) => jobRatesOf(queue, signal), [queue], 10_000)
  const curves = [
    { label: 'Completions', values: value?.completed ?? [] },
    { label: 'Failures', values: value?.failed ?? [] },
  ]
  return <Chart label="Jobs per minute" times={value?.times ?? []} curves={curves} format={count} />
}

const [WIDTH, HEIGHT] = [100, 20]

/** The lag of the last hour, sized for a table row. */
export function Sparkline({ curve }: { readonly curve: LagCurve | undefined }) {
  const known = (curve?.records ?? []).filter((value) => value !== null)
  const [first, last] = [known[0], known.at(-1)]
  if (first === undefined || last === undefined) return <>–</>
  const values = known.length === 1 ? [first, last] : known
  const most = Math.max(1, ...values)
  const points = values.map((value, at) => `${(at / (values.length - 1)) * WIDTH},${HEIGHT - (value / most) * HEIGHT}`)
  return (
    <svg class="spark" viewBox={`0 -1 ${WIDTH} ${HEIGHT + 2}`} role="img" aria-label={`from ${count(first)} to ${count(last)}`}>
      <polyline points={points.join(' ')} />
    </svg>
  )
}
