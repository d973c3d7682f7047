/** A source cluster and a target cluster on one virtual clock. Advancing the target runs both, and checks the invariants of both. */
// Preload lazily imported modules, because loading one from the real disk during a run takes real time.
import { kafkaSource } from '../../../../broker/transport/kafka/source/kafka-source.ts'
import '../../../../client/admin/mirror-calls.ts'
import { type ClusterOptions, SimCluster } from '../../cluster.ts'
import '../../job-modules.ts'
import { addressOf } from '../../node.ts'
import { must } from '../../oracles.ts'
import { reasonOf } from '../../trace.ts'
import { CALM_CONFIG } from '../run.ts'
import { SimLink } from './link.ts'

export const MIRROR = 'standby'

const CONFIG = { ...CALM_CONFIG, retentionCheckMs: 500, compactionCheckMs: 500 }
const PROGRESS_MS = 90_000

export class Clusters {
  readonly source: SimCluster
  readonly target: SimCluster
  readonly link: SimLink

  constructor({ seed, print, config, ...options }: ClusterOptions) {
    const optionsOf = (name: string) => ({
      ...options,
      config: { ...CONFIG, ...config },
      print: (line: string) => print?.(`${name} ${line}`),
    })
    this.target = new SimCluster({ ...optionsOf('target'), seed })
    // The same seed would give both clusters the same id.
    this.source = new SimCluster({ ...optionsOf('source'), seed: seed + 2 ** 30, time: this.target.time })
    this.link = new SimLink(this.source)
    this.target.oracles.also(() => this.source.oracles.check())
    for (const node of this.target.nodes) node.openSource = async (process, given) => kafkaSource(given, this.link.dialFrom(process))
  }

  get from(): string {
    return this.source.nodes.map(({ nodeId }) => addressOf(nodeId)).join()
  }

  async begin(): Promise<void> {
    for (const node of [...this.source.nodes, ...this.target.nodes]) node.start()
    await this.until('both clusters are up', () => this.source.isWhole && this.target.isWhole)
  }

  async until(what: string, isTrue: () => boolean): Promise<void> {
    await this.eventually(what, async () => must(isTrue(), 'timed out'), 50)
  }

  /** Repeats `attempt` until it resolves. */
  async eventually<Result>(what: string, attempt: () => Promise<Result>, intervalMs = 500): Promise<Result> {
    const { target } = this
    for (const deadlineMs = target.time.nowMs + PROGRESS_MS; ; await target.advance(intervalMs)) {
      const [result] = await target.run(Promise.allSettled([attempt()]), 2 * PROGRESS_MS)
      if (result.status === 'fulfilled') return result.value
      must(target.time.nowMs < deadlineMs, `no progress, expected that ${what}: ${reasonOf(result.reason)}`)
    }
  }
}
