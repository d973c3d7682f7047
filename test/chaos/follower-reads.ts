/** Measures how many bytes followers serve during a run with `--racks`. */
import type { Authentication } from './authentication.ts'
import { sleep } from './client-process.ts'
import type { World } from './world.ts'

const SAMPLE_MS = 2000
const METRICS = { followerBytes: 'tidemark_fetch_follower_bytes_total', totalBytes: 'tidemark_fetch_bytes_total' } as const

type Counts = Record<keyof typeof METRICS, number>

/** Samples the brokers' counters until `stop`. The sums are lower bounds, because a node's counters are lost when it restarts. */
export async function countFollowerReads(world: World, stop: AbortSignal, auth: Authentication | undefined): Promise<Counts> {
  const headers = auth === undefined ? {} : { authorization: `Basic ${btoa(`${auth.admin.user}:${auth.admin.password}`)}` }
  const sums = { followerBytes: 0, totalBytes: 0 }
  const sample = async (nodeId: number): Promise<void> => {
    const last = { followerBytes: 0, totalBytes: 0 }
    for (; !stop.aborted; await sleep(SAMPLE_MS)) {
      const text = await fetch(`http://${world.node(nodeId).address}/metrics`, { headers, signal: AbortSignal.timeout(SAMPLE_MS) })
        .then((response) => response.text())
        .catch(() => '')
      for (const key of ['followerBytes', 'totalBytes'] as const) {
        const value = Number(new RegExp(`^${METRICS[key]} (\\S+)$`, 'm').exec(text)?.[1] ?? last[key])
        sums[key] += value < last[key] ? value : value - last[key]
        last[key] = value
      }
    }
  }
  await Promise.all(world.brokerIds.map(sample))
  return sums
}
