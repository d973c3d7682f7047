/** The part of `/metrics` about replication throttles. */
import type { ThrottleDirection } from '../../controller/metadata/throttles.ts'
import type { Throttle, Throttles } from './replication/throttle.ts'
import { type Family, familyLines } from '../telemetry/metrics.ts'

const DIRECTIONS: readonly ThrottleDirection[] = ['leader', 'follower']

const FAMILIES: readonly Family<{ readonly throttle: Throttle }>[] = [
  {
    name: 'tidemark_replication_throttle_bytes_per_second',
    help: 'Rate limit on the replicas that are catching up from this node (leader) or on it (follower); 0 if no replica is throttled',
    read: ({ throttle }) => throttle.bytesPerSecond,
  },
  {
    name: 'tidemark_replication_throttled_bytes_total',
    help: 'Bytes sent (leader) or fetched (follower) under a replication throttle',
    type: 'counter',
    read: ({ throttle }) => throttle.throttledBytes,
  },
]

export function throttleLines(throttles: Throttles): string[] {
  const metrics = DIRECTIONS.map((direction) => ({ direction, throttle: throttles[direction] }))
  return familyLines<(typeof metrics)[number]>(FAMILIES, metrics, ({ direction }) => ({ direction }))
}
