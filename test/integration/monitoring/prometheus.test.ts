/** A real Prometheus with the shipped configuration scrapes a secured cluster of three processes. */
import { mkdtempSync, readdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { pathToFileURL } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { API_VERSIONS } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { sqliteOutbox, type Tidemark } from '../../../client/index.ts'
import { root } from '../../../scripts/tools.ts'
import { type PrometheusApi, promtool, requirePrometheus, startPrometheus } from '../../support/prometheus.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { amqpAt } from '../amqp/amqp-support.ts'
import { type SecuredProcesses, startSecuredProcesses } from '../secured-processes.ts'
import { authority } from '../tls-support.ts'
import { Receiver } from '../webhooks/push-support.ts'
import { flowOf } from '../workflows/support.ts'
import { ALERTS, DASHBOARDS, type Dashboard, read } from './monitoring-files.ts'
import { OPEN_NODE } from '../topologies.ts'

const SLOW = { interval: 500, timeout: 60_000 }

/** Names that look like metrics but are not: a label, and the tables of the offset stores and the outbox. */
const NOT_METRICS = ['tidemark_docs_url', 'tidemark_offsets', 'tidemark_outbox', 'tidemark_outbox_relay']

type Labels = Readonly<Record<string, string>>

/** Uses every feature that has metrics, and dead-letters one job. */
async function useFeatures(tm: Tidemark, receiver: Receiver, directory: string): Promise<void> {
  for (const topic of ['orders', 'copies']) await tm.admin.createTopic(topic, { partitions: 1 })
  await tm.admin.alterConfigs('orders', { set: { 'backlog.max.records': '1000' } })
  await tm.admin.push.create('hooks', { topic: 'orders', url: receiver.url })
  await tm.admin.routes.create('mirror', { from: 'orders', to: 'copies' })
  await tm.admin.routes.create('undecodable', { from: 'orders', to: 'copies', filter: 'value.city=Berlin' })
  await flowOf(tm, 'order').start(null)
  const source = await OPEN_NODE.deploy()
  await source.createTopic('mirrored', { partitions: 1 })
  await tm.admin.mirrors.create('prod', { from: source.entry.address })
  await tm.admin.createTopic('keyed', { partitions: 1 })
  await tm.admin.schedules.create('yearly', { cron: '0 0 1 1 *', to: 'keyed', value: 'tick' })
  await tm.admin.groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition: 0, offset: 0n }] })
  await using producer = tm.producer()
  await producer.send('orders', { value: 'now' })
  await producer.send('orders', { value: 'later', delay: '1h' })
  // This record has no key, so it is blocked when it is due.
  await producer.send('keyed', { value: 'refused', delay: '5s' })
  await tm.admin.alterConfigs('keyed', { set: { 'cleanup.policy': 'compact' } })
  for await (const job of tm.queue('orders', { group: 'mailers', start: 'earliest' }).receive({ max: 1 })) {
    await job.reject('invalid')
    break
  }
  await receiver.count(1)
  await using processor = tm.processor('orders', { group: 'totals', directory })
  const [handled, relaying] = [Promise.withResolvers<void>(), new AbortController()]
  void processor.run({ record: () => handled.resolve() })
  const outbox = sqliteOutbox(new DatabaseSync(':memory:'))
  const relayed = outbox.relay(tm, { signal: relaying.signal })
  await handled.promise
  const hasReported = async (): Promise<boolean> => {
    const group = (await tm.admin.groups.list()).find((one) => one.group.startsWith('outbox.'))?.group
    return group !== undefined && (await tm.admin.groups.offsets(group)).some(({ metadata }) => metadata !== '')
  }
  await expect.poll(hasReported, SLOW).toBe(true)
  relaying.abort()
  await relayed
}

/** Writes the shipped files with this cluster's addresses and credentials, and with shorter intervals. */
async function writeConfig(directory: string, { tm, nodes }: SecuredProcesses): Promise<string> {
  await tm.admin.rules.add([{ user: 'prometheus', operation: 'describe', cluster: true }])
  writeFileSync(join(directory, 'prometheus.token'), `${await tm.admin.users.createToken('prometheus', 'scrape')}\n`)
  writeFileSync(join(directory, 'ca.pem'), authority.cert)
  writeFileSync(join(directory, 'alerts.yml'), read('deploy/monitoring/alerts.yml').replaceAll('for: 1m', 'for: 1s'))
  const config = read('deploy/monitoring/prometheus.secure.yml')
    .replaceAll('/certs/', `${directory}/`)
    .replaceAll('15s', '2s')
    .replaceAll(/tidemark-(\d):9092/g, (_, id: string) => nodes[Number(id) - 1]?.address ?? '')
  writeFileSync(join(directory, 'prometheus.yml'), config)
  return join(directory, 'prometheus.yml')
}

/** Evaluates the variables and panels as Grafana does, and returns the queries without data or without the labels of their legend. */
async function emptyQueries(api: PrometheusApi, { templating, panels }: Dashboard): Promise<string[]> {
  const variables = new Map([['__rate_interval', '1m']])
  const expand = (query: string): string => query.replaceAll(/\$(\w+)/g, (_, name: string) => variables.get(name) ?? 'undefined')
  const empty: string[] = []
  for (const { name, query } of templating.list.filter(({ type }) => type === 'query')) {
    const [, selector = '', label] = /^label_values\((.+), (\w+)\)$/.exec(query) ?? []
    const values = await api<string[]>(`label/${label}/values`, { 'match[]': expand(selector) })
    if (values.length === 0) empty.push(query)
    variables.set(name, values.join('|'))
  }
  for (const { expr, legendFormat } of panels.flatMap(({ targets }) => targets)) {
    const { result } = await api<{ result: { metric: Labels }[] }>('query', { query: expand(expr) })
    const labels = Array.from(legendFormat.matchAll(/\{\{(\w+)\}\}/g), ([, label = '']) => label)
    if (!result.some(({ metric }) => labels.every((label) => label in metric))) empty.push(expr)
  }
  return empty
}

/** The metrics that the rules, dashboards and manual name, and that no node has declared. */
async function unknownMetrics(api: PrometheusApi): Promise<string[]> {
  const known = new Set([...Object.keys(await api<object>('metadata')), ...NOT_METRICS])
  const pages = readdirSync(join(root, 'docs'), { recursive: true, encoding: 'utf8' }).filter((name) => /^(?!internals).*\.md$/.test(name))
  const text = [JSON.stringify([ALERTS, DASHBOARDS]), ...pages.map((page) => read(`docs/${page}`))].join('\n')
  return [...new Set(text.match(/\btidemark_\w*[a-z]\b/g))].filter((name) => !known.has(name.replace(/_bucket$/, '')))
}

it('Prometheus serves every dashboard query, and alerts on the first dead letter and on a killed node', { timeout: 240_000 }, async ({
  skip,
}) => {
  const programs = requirePrometheus(skip)
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-prometheus-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  const receiver = await Receiver.start()
  const cluster = await startSecuredProcesses({
    TIDEMARK_PUSH_ALLOW: receiver.address,
    TIDEMARK_ARCHIVE_URL: pathToFileURL(directory).href,
    TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '1',
    TIDEMARK_QUEUES_STATE_PARTITIONS: '1',
    TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '1',
  })
  const config = await writeConfig(directory, cluster)
  promtool(programs, 'check', 'config', config)
  const api = await startPrometheus(programs, config)
  await useFeatures(cluster.tm, receiver, directory)
  using kafka = await RawClient.connect(cluster.nodes[0]?.port ?? 0)
  await kafka.ask(API_VERSIONS, 3, { clientSoftwareName: 'test', clientSoftwareVersion: '1' })
  const token = await cluster.tm.admin.users.createToken('app', 'amqp')
  await amqpAt(`amqps://token:${encodeURIComponent(token)}@${cluster.nodes[0]?.address}`)

  for (const dashboard of DASHBOARDS) await expect.poll(() => emptyQueries(api, dashboard), SLOW).toEqual([])
  await expect.poll(() => unknownMetrics(api), SLOW).toEqual([])
  const declared = Object.keys(await api<object>('metadata')).filter((name) => /^tidemark_(?!nodejs_|process_)/.test(name))
  const documented = read('docs/reference/metrics.md').match(/(?<=^\| `)tidemark_\w+/gm)
  expect(documented?.toSorted()).toEqual(declared.toSorted())

  const { blocks, bsize } = statfsSync(cluster.directory)
  const sized = `count(tidemark_storage_total_bytes == ${blocks * bsize} > tidemark_storage_free_bytes)`
  await expect.poll(() => api('query', { query: sized }), SLOW).toMatchObject({ result: [{ value: [expect.anything(), '3'] }] })

  const firing = async (): Promise<Labels[]> => {
    const { alerts } = await api<{ alerts: { state: string; labels: Labels; annotations: Labels }[] }>('alerts')
    return alerts.filter(({ state }) => state === 'firing').map(({ labels, annotations }) => ({ ...labels, ...annotations }))
  }
  const deadLetters = expect.objectContaining({ alertname: 'TidemarkDeadLetters', cluster: 'tidemark', topic: 'orders.mailers.dead' })
  await expect.poll(firing, SLOW).toContainEqual(deadLetters)
  expect(await firing()).not.toContainEqual(expect.objectContaining({ alertname: 'TidemarkNodeDown' }))

  const { leader } = (await cluster.tm.admin.describeTopic('orders.mailers.dead')).partitions[0] ?? {}
  const killed = cluster.nodes[(leader ?? 0) - 1]
  await killed?.stop('SIGKILL')
  const nodeDown = { alertname: 'TidemarkNodeDown', instance: killed?.address, runbook_url: 'docs/operations/cluster-alerts.md#node-down' }
  await expect.poll(firing, SLOW).toEqual(expect.arrayContaining([expect.objectContaining(nodeDown), deadLetters]))

  const { groups } = await api<{ groups: { rules: { name: string; health: string }[] }[] }>('rules')
  expect(groups.flatMap(({ rules }) => rules).filter(({ health }) => health !== 'ok')).toEqual([])
})
