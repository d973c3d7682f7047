/** Startup of a controller whose data directory has lost either its Raft store or its identity file, but still has the other. */
import type { ActiveController } from '../../controller/requests/active-controller.ts'
import { lostStateRemedy, type RaftState } from '../../controller/quorum/raft-store.ts'
import { readQuorum } from '../../controller/quorum/stored-quorum.ts'
import type { DataDirIdentity } from '../../log/directory/directory-owner.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { NodeConfig } from '../config/node-config.ts'

const RETRY_MS = 200

/** A failure to leave the quorum is logged once per this many attempts. */
const ATTEMPTS_PER_REPORT = 25

export interface LeaveParts {
  readonly config: Pick<NodeConfig, 'dataDir' | 'join'>
  readonly runtime: Pick<Runtime, 'timers' | 'log'>
  readonly controller: Pick<ActiveController, 'send'>
  readonly signal: AbortSignal
}

/**
 * Removes this node from the quorum before it starts Raft with an empty store. As a voter it could vote twice in a term, or for a candidate
 * that lacks entries it had acknowledged. The other voters commit the removal without it, after which a majority of them has every
 * committed entry. The directory keeps its id, so its partition replicas stay eligible.
 *
 * Throws `DATA_DIR_INVALID` unless the node was started with `join`.
 */
export async function leaveQuorum({ nodeId, directoryId, clusterId }: DataDirIdentity, parts: LeaveParts): Promise<void> {
  const { config, runtime, controller, signal } = parts
  const path = `${config.dataDir}/controller`
  if (config.join.length === 0)
    throw new TidemarkError(
      'DATA_DIR_INVALID',
      `node ${nodeId} belongs to cluster ${clusterId}, but its quorum state in ${path} is missing. ${lostStateRemedy(path)}`,
    )
  const options = { signal, isFollowing: false }
  for (let attempt = 0; !signal.aborted; attempt++) {
    try {
      const { members, committedIndex: asOfIndex } = await controller.send('describeQuorum', {}, options)
      const member = members.find((one) => one.nodeId === nodeId)
      // The quorum ignores this directory while it knows the node by another one.
      if (member !== undefined && member.directoryId !== directoryId) return
      // Send the request even if the node is not listed, because only the active controller knows the members reliably.
      const { error } = await controller.send(
        'alterQuorum',
        { action: 'remove', nodeId, directoryId, host: '', port: 0, asOfIndex },
        options,
      )
      if (error !== undefined) throw error
      if (member !== undefined) runtime.log.warn('quorum.state-lost', { nodeId, path })
      return
    } catch (error) {
      const hint = 'this controller has no quorum state, so the other controllers must form a majority without it'
      if (attempt % ATTEMPTS_PER_REPORT === 0) runtime.log.info('quorum.awaited', { hint, error: TidemarkError.from(error).message })
      await sleep(RETRY_MS, runtime.timers)
    }
  }
  throw new TidemarkError('SHUTTING_DOWN')
}

/**
 * Returns the fields of a lost identity file that the Raft store can supply, or undefined if the file was not lost. `identity` is that of a
 * directory without a cluster id.
 *
 * The store of a quorum's only member can belong to no other node, so it restores the identity. Any other store may be that of a different
 * controller. The directory then keeps its new id, and counts as an outdated copy of the registered one.
 */
export function recoverIdentity(identity: DataDirIdentity, state: RaftState): Partial<DataDirIdentity> | undefined {
  const { nodeId, directoryId, imageOf } = identity
  const quorum = readQuorum(state)
  const registered = quorum?.image.nodes.get(nodeId)
  if (quorum === undefined || registered === undefined || imageOf !== '') return undefined
  const members = [...quorum.voters, ...quorum.learners]
  if ([registered, ...members].some((one) => one.directoryId === directoryId)) return undefined
  const { clusterId } = quorum.image
  if (members.some((one) => one.nodeId !== nodeId)) return { clusterId, imageOf: registered.directoryId }
  return { clusterId, directoryId: registered.directoryId, starts: registered.starts + 1, madeAtMs: 0 }
}
