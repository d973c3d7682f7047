/** Histories with a lasting fault on node 2: valid ones, and ones with one injected anomaly each. */
import type { AnomalyKind } from './anomalies.ts'
import type { Expectation, NodeReport, Seen } from './history.ts'
import { Writing } from './writing.ts'

interface Variation {
  readonly expected?: Partial<Expectation>
  readonly report?: Partial<NodeReport>
  readonly latencyMs?: number
  /** The client that makes no progress after the first 10 s of the fault. */
  readonly stalled?: 'producer' | 'reader' | 'worker'
}

const degraded = (nodeId: number) => ({ code: 'NODE_DEGRADED', message: `node ${nodeId} is degraded: node 1 cannot reach it` })

/** A record is written, read and processed every 10 s, during a fault of 40 s. */
function lasting({ expected, report, latencyMs = 10, stalled }: Variation): () => Writing {
  return () => {
    const writing = new Writing()
    const records: Seen[] = []
    writing.say('nemesis.1', { op: 'lasting', kind: 'slow', suspects: [2], warning: 'NODE_DEGRADED', medianMaxMs: 250, ...expected })
    for (let offset = 0; offset < 4; offset++) {
      const runs = (client: Variation['stalled']): boolean => offset === 0 || stalled !== client
      writing
        .wait(10_000)
        .say('nemesis.1', { op: 'health', fenced: [2], reports: [{ nodeId: 1, isReady: true, warnings: [degraded(2)], ...report }] })
      if (!runs('producer')) continue
      const id = writing.begin('p.1', `v${offset}`)
      writing.wait(latencyMs).say('p.1', { op: 'send', type: 'ok', id, at: [0, offset] })
      records.push([offset, `v${offset}`])
      if (runs('reader')) writing.polled('r.1', records.slice(-1))
      if (runs('worker')) writing.given('w.1', offset, 1).did('w.1')
    }
    return writing.say('nemesis.1', { op: 'heal' }).final(...records)
  }
}

export const VALID_LASTING: Readonly<Record<string, () => Writing>> = {
  'progress and a warning that names the node': lasting({}),
  'a warning that names the other end of a link': lasting({ expected: { suspects: [3, 2] } }),
  'a fenced end of a link, without a warning': lasting({ expected: { mayLoseSession: true }, report: { warnings: [] } }),
  'an isolated node that is not ready': lasting({ expected: { isUnready: true }, report: { nodeId: 2, isReady: false } }),
}

export const ANOMALOUS_LASTING = {
  'degraded-service': [
    lasting({ stalled: 'producer' }),
    lasting({ stalled: 'reader' }),
    lasting({ stalled: 'worker' }),
    lasting({ latencyMs: 500 }),
  ],
  'wrong-health': [
    lasting({ report: { warnings: [] } }),
    lasting({ report: { warnings: [degraded(2), degraded(3)] } }),
    lasting({ report: { isReady: false } }),
    lasting({ expected: { isUnready: true }, report: { nodeId: 2 } }),
  ],
} satisfies Partial<Record<AnomalyKind, readonly (() => Writing)[]>>
