/** The object store of a run with `--all-features`, and its faults. */
import type { S3Server } from '../../support/s3-server.ts'
import type { Begun, Fault, Scene } from '../fault.ts'

/** The store's name in the test network. */
export const STORE = 'store'

export const STORE_FAULTS: readonly Fault[] = [
  { kind: 'store-kill', weight: 1, begin: killStore },
  { kind: 'store-cut', weight: 1, begin: cutStore },
]

/** The node settings for the archive, as environment variables. The cache is small, so that most reads go to the store. */
export function archiveSettings({ env, bucket, endpoint }: S3Server): Readonly<Record<string, string>> {
  return {
    ...env,
    TIDEMARK_ARCHIVE_URL: `s3://${bucket}/chaos`,
    TIDEMARK_ARCHIVE_ENDPOINT: endpoint,
    TIDEMARK_ARCHIVE_EVERY: '10s',
    TIDEMARK_LIMITS_ARCHIVE_CACHE: '8MiB',
  }
}

const killed = new WeakSet<S3Server>()

/** Kills the store for the rest of the fault period. */
async function killStore({ world: { store } }: Scene): Promise<Begun | undefined> {
  if (store === undefined || killed.has(store)) return undefined
  killed.add(store)
  await store.stop()
  return { target: STORE, end: () => store.start().then(() => void killed.delete(store)) }
}

/** Cuts one direction between some nodes and the store. If responses are held, an upload succeeds although its node does not know it. */
function cutStore({ world, victim, chance }: Scene): Begun | undefined {
  const nodes = world.awake(world.nodeIds.filter((nodeId) => nodeId === victim || chance() < 0.5).map((nodeId) => `node-${nodeId}`))
  const [from, to] = chance() < 0.5 ? [nodes, [STORE]] : [[STORE], nodes]
  return world.network.cut(from, to) === 0 ? undefined : { target: `from ${from.join(' ')} to ${to.join(' ')}` }
}
