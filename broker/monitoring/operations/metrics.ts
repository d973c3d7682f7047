/** Renders the metrics of the node, its features and its process in the Prometheus text format. */
import { Lazy } from '../../../runtime/lazy.ts'
import { nextTurn } from '../../../runtime/turns.ts'
import { hostOf } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { TopicFilter } from '../../access/topic-visibility.ts'
import { renderAll, type Scrape } from '../../telemetry/metrics.ts'
import { FEATURES, type MonitoringDeps } from '../features.ts'
import { NODE_METRICS } from '../node-metrics.ts'

/** Event loop delay, garbage collection, memory and CPU. Collection starts with the first scrape. */
const processRegistry = new Lazy(async () => {
  const { Registry, collectDefaultMetrics } = await import('prom-client')
  const register = new Registry()
  collectDefaultMetrics({ register, prefix: 'tidemark_' })
  return register
})

/** The caller must have `describe` on the cluster. */
export async function renderMetrics(context: RequestContext, broker: MonitoringDeps): Promise<string> {
  const registry = await processRegistry.load()
  const scrape = { context, isShown: notDeniedTo(context, broker), max: broker.config.limits.groupMetricsMax }
  // Both parts read the disk. They run concurrently, so that their timeouts do not add up if it hangs.
  const [node, features] = await Promise.all([renderAll(NODE_METRICS, broker, scrape), renderFeatures(broker, scrape)])
  return node + features + (await registry.metrics())
}

async function renderFeatures(broker: MonitoringDeps, scrape: Scrape): Promise<string> {
  let text = ''
  for (const { METRICS } of Object.values(FEATURES)) {
    if (METRICS === undefined) continue
    // Several features each visit all partitions.
    await nextTurn(broker.runtime.timers)
    text += await renderAll(METRICS, broker, scrape)
  }
  return text
}

/**
 * Returns a filter for the topics whose metrics the caller may see. `describe` on the cluster is enough to monitor every topic, so only an
 * ACL that explicitly denies `describe` on a topic hides that topic.
 */
function notDeniedTo({ access, peer }: RequestContext, { guard }: MonitoringDeps): TopicFilter {
  if (guard?.control.isEnforced !== true) return () => true
  return (topic) => guard.control.decide(access.principal, hostOf(peer), 'describe', 'topic', topic).rule?.denied !== true
}
