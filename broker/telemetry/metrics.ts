/**
 * Renders metric families in the Prometheus text format.
 *
 * This does not use `prom-client`, which renders the node-level metrics: for these per-partition series it is several times slower (over
 * 150 ms against about 40 ms for 40,000 series), and a scrape runs on the event loop that serves clients.
 */

/** A metric family whose label values come from clients, such as group names. The caller must bound their cardinality. */
export interface Family<Metric> {
  readonly name: string
  readonly help: string
  /** Default: gauge. */
  readonly type?: 'gauge' | 'counter'
  readonly read: (metric: Metric) => number
}

export interface GroupPartition {
  readonly group: string
  readonly topic: string
  readonly partition: number
}

export function gauge(name: string, help: string, value: number): string[] {
  return [`# HELP ${name} ${help}`, `# TYPE ${name} gauge`, `${name} ${value}`]
}

export function counter(name: string, help: string, value: number): string[] {
  return [`# HELP ${name} ${help}`, `# TYPE ${name} counter`, `${name} ${value}`]
}

export function familyLines<Metric>(
  families: readonly Family<Metric>[],
  metrics: readonly Metric[],
  labels: (metric: Metric) => Readonly<Record<string, string | number>>,
): string[] {
  const labelled = metrics.map((metric) => ({ metric, labels: labelsOf(labels(metric)) }))
  return families.flatMap(({ name, help, type = 'gauge', read }) => [
    `# HELP ${name} ${help}`,
    `# TYPE ${name} ${type}`,
    ...labelled.map((one) => `${name}{${one.labels}} ${read(one.metric)}`),
  ])
}

export function groupLabels({ group, topic, partition }: GroupPartition): Readonly<Record<string, string | number>> {
  return { group, topic, partition }
}

function labelsOf(labels: Readonly<Record<string, string | number>>): string {
  return Object.entries(labels)
    .map(([name, value]) => `${name}="${escaped(String(value))}"`)
    .join(',')
}

function escaped(text: string): string {
  return text.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n')
}
