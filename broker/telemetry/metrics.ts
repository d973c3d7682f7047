/**
 * Declares metrics, and renders them in the Prometheus text format. Values are read at scrape time from the components that update them.
 *
 * This does not use `prom-client`. For per-partition series it is several times slower (over 150 ms against about 40 ms for 40,000 series),
 * and a scrape runs on the event loop that serves clients. Its histogram accepts only single observations, so it would have to be loaded at
 * start-up and called for every request.
 */
import type { RequestContext } from '../access/request-context.ts'
import type { TopicFilter } from '../access/topic-visibility.ts'
import { LATENCY_BUCKETS_MS, type LatencyHistogram } from '../limits/counters.ts'

export interface Scrape {
  readonly context: RequestContext
  /** Whether the caller may see the series of a topic. */
  readonly isShown: TopicFilter
  /** `limits.group_metrics`: the maximum number of rows whose label values come from clients, such as group names. */
  readonly max: number
}

interface Description {
  readonly name: string
  readonly help: string
  /** Default: gauge. */
  readonly type?: 'gauge' | 'counter' | 'histogram'
  /** Sentences that the metrics reference adds to `help`. */
  readonly note?: string
}

/** A string is a number that is already formatted. */
type Value = number | string | LatencyHistogram

type Labels<Label extends string> = Readonly<Record<Label, string | number>>

export interface Family<Row, Result = Value> extends Description {
  readonly read: (row: Row) => Result
}

export interface MetricDefinition extends Description {
  readonly labels: readonly string[]
}

interface MetricSet<Source> {
  readonly definitions: readonly MetricDefinition[]
  readonly render: (source: Source, scrape: Scrape) => string | Promise<string>
}

export type Metrics<Source> = readonly MetricSet<Source>[]

/** Metrics with a single series. A metric is omitted while its value is undefined. */
export function unlabelled<Source>(families: readonly Family<NoInfer<Source>, Value | undefined>[]): MetricSet<Source> {
  const textOf = (family: Description, value: Value | undefined): string =>
    value === undefined ? '' : headerOf(family) + samplesOf(family.name, '', value)
  return {
    definitions: families.map((family) => ({ ...family, labels: [] })),
    render: (source) => families.map((family) => textOf(family, family.read(source))).join(''),
  }
}

/** Metrics with one series for each row. `labels` names fields of the rows. The metrics are omitted while `rowsOf` returns undefined. */
export function labelled<Source, Row, Label extends string>(
  rowsOf: (source: Source, scrape: Scrape) => readonly (Row & Labels<NoInfer<Label>>)[] | undefined,
  labels: readonly Label[],
  families: readonly Family<Row>[],
): MetricSet<Source> {
  const labelsOf = (row: Labels<Label>): string => labels.map((label) => `${label}="${escaped(String(row[label]))}"`).join(',')
  return {
    definitions: families.map((family) => ({ ...family, labels })),
    render(source, scrape) {
      const series = rowsOf(source, scrape)?.map((row) => ({ row, text: labelsOf(row) }))
      if (series === undefined) return ''
      return families
        .map((family) => headerOf(family) + series.map(({ row, text }) => samplesOf(family.name, text, family.read(row))).join(''))
        .join('')
    },
  }
}

/** Metrics that share a snapshot, which `collect` takes once per scrape. They are omitted while it returns undefined. */
export function collected<Source, Snapshot>(
  collect: (source: Source, scrape: Scrape) => Snapshot,
  metrics: Metrics<NoInfer<NonNullable<Awaited<Snapshot>>>>,
): MetricSet<Source> {
  return {
    definitions: metrics.flatMap(({ definitions }) => definitions),
    async render(source, scrape) {
      const snapshot = await collect(source, scrape)
      return snapshot ? renderAll(metrics, snapshot, scrape) : ''
    },
  }
}

export async function renderAll<Source>(metrics: Metrics<Source>, source: Source, scrape: Scrape): Promise<string> {
  let text = ''
  for (const { render } of metrics) text += await render(source, scrape)
  return text
}

export function unlessEmpty<Row>(rows: readonly Row[]): readonly Row[] | undefined {
  return rows.length === 0 ? undefined : rows
}

/** Selects the rows that a scrape may show. Those with the highest severity come first, so that the limit does not hide them from alerts. */
export function worstRows<Row extends { readonly topic: string }>(
  rows: readonly Row[],
  { isShown, max }: Scrape,
  severityOf: (row: NoInfer<Row>) => number,
): Row[] {
  return rows
    .filter(({ topic }) => isShown(topic))
    .sort((a, b) => severityOf(b) - severityOf(a))
    .slice(0, max)
}

/** 1 if an error blocks the resource, otherwise 0. */
export function blockedValue({ error }: { readonly error: string | undefined }): number {
  return Number(error !== undefined)
}

function headerOf({ name, help, type = 'gauge' }: Description): string {
  return `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n`
}

function samplesOf(name: string, labels: string, value: Value): string {
  if (typeof value === 'object') return histogramOf(name, labels, value)
  return labels === '' ? `${name} ${value}\n` : `${name}{${labels}} ${value}\n`
}

function histogramOf(name: string, labels: string, { counts, count, sumMs }: LatencyHistogram): string {
  const prefix = labels === '' ? '' : `${labels},`
  let cumulative = 0
  const buckets = LATENCY_BUCKETS_MS.map((boundMs, bucket) => {
    cumulative += counts[bucket] ?? 0
    return samplesOf(`${name}_bucket`, `${prefix}le="${boundMs / 1000}"`, cumulative)
  })
  return [
    ...buckets,
    samplesOf(`${name}_bucket`, `${prefix}le="+Inf"`, count),
    samplesOf(`${name}_sum`, labels, sumMs / 1000),
    samplesOf(`${name}_count`, labels, count),
  ].join('')
}

function escaped(text: string): string {
  return text.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n')
}
