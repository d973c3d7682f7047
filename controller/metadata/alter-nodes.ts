/** Draining, undraining and removing nodes. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { machineCount } from './machines.ts'
import type { AlterNode, AlterNodeResult, RequestOf, ResponseOf } from '../requests/requests.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import type { MetadataImage } from './image.ts'
import { checkUnchanged, existingNode, targetReplicas } from './lookup.ts'
import { setDraining } from './node-states.ts'
import { nextMoveThrottle } from './throttles.ts'

export function alterNodes(image: MetadataImage, request: RequestOf<'alterNodes'>): Decision<ResponseOf<'alterNodes'>> {
  const records: MetadataRecord[] = []
  const checkUnique = repeatChecker(
    'node',
    request.nodes.map(({ nodeId }) => String(nodeId)),
  )
  // Nodes drained by the same request cannot receive each other's replicas.
  const drained = request.nodes.filter(({ action }) => action === 'drain').map(({ nodeId }) => nodeId)
  const nodes = request.nodes.map((entry) =>
    decideEntry<AlterNodeResult>(
      () => {
        checkUnique(String(entry.nodeId))
        checkUnchanged(`node ${entry.nodeId}`, existingNode(image, entry.nodeId).changedVersion, request.asOfVersion)
        records.push(...alterNode(image, entry, drained))
        return { nodeId: entry.nodeId, error: undefined }
      },
      (error) => ({ nodeId: entry.nodeId, error }),
    ),
  )
  return { records, response: { nodes } }
}

function alterNode(
  image: MetadataImage,
  { nodeId, action, throttleBytesPerSecond }: AlterNode,
  drained: readonly number[],
): MetadataRecord[] {
  const node = existingNode(image, nodeId)
  const record = (draining: boolean): MetadataRecord => {
    const current = node.draining === draining ? node.moveThrottle : undefined
    return setDraining({ ...node, moveThrottle: nextMoveThrottle(current, throttleBytesPerSecond) }, draining)
  }
  switch (action) {
    case 'drain':
      if (!node.draining) checkEnoughBrokers(image, nodeId, drained)
      return [record(true)]
    case 'undrain':
      // Write a record even if the node is not draining. That advances the node's version, so an older drain request that arrives late is
      // rejected.
      return [record(false)]
    case 'remove':
      // A node in controlled shutdown may be removed too, because it is fenced only a full session timeout after it has stopped.
      if (!node.fenced && !node.shuttingDown) throw new TidemarkError('NODE_IN_USE', `node ${nodeId} is alive; stop it first`)
      checkEmpty(image, nodeId)
      return [{ record: { $case: 'removeNode', value: { nodeId } } }]
    case undefined:
      throw new TidemarkError('INVALID_REQUEST', `the request has no known action for node ${nodeId}`)
  }
}

/** Rejects a drain that could not finish because too few machines would remain. */
function checkEnoughBrokers(image: MetadataImage, nodeId: number, drained: readonly number[]): void {
  const brokers = [...image.nodes.values()].filter(
    (node) => node.roles.includes('broker') && !node.draining && node.nodeId !== nodeId && !drained.includes(node.nodeId),
  )
  const machines = machineCount(brokers)
  const left = `${machines} ${machines < brokers.length ? 'machines' : 'nodes'}`
  for (const { name, partitions } of image.topics.values()) {
    const replicas = Math.max(
      0,
      ...partitions
        .map((state) => targetReplicas(state))
        .filter((ids) => ids.includes(nodeId))
        .map((ids) => ids.length),
    )
    if (replicas > machines)
      throw new TidemarkError(
        'NODE_IN_USE',
        `topic ${name} has ${replicas} replicas, and only ${left} would be left to hold them; add a node or reduce the replication factor first`,
      )
  }
}

function checkEmpty(image: MetadataImage, nodeId: number): void {
  for (const { name, partitions } of image.topics.values()) {
    const held = partitions.findIndex(({ replicas }) => replicas.includes(nodeId))
    if (held >= 0) throw new TidemarkError('NODE_IN_USE', `node ${nodeId} holds a replica of ${name}-${held}; drain it first`)
  }
}
