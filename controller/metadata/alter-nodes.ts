/** Draining, undraining and removing nodes. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { AlterNode, AlterNodeResult, AlterNodesRequest, AlterNodesResponse } from '../requests.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import type { MetadataImage } from './image.ts'
import { checkUnchanged, existingNode, targetReplicas } from './lookup.ts'
import { setDraining } from './node-states.ts'
import { nextMoveThrottle } from './throttles.ts'

export function alterNodes(image: MetadataImage, request: AlterNodesRequest): Decision<AlterNodesResponse> {
  const records: MetadataRecord[] = []
  const refuseRepeated = repeatChecker(
    'node',
    request.nodes.map(({ nodeId }) => String(nodeId)),
  )
  // Nodes that one request drains cannot take each other's replicas.
  const drained = request.nodes.filter(({ action }) => action === 'drain').map(({ nodeId }) => nodeId)
  const nodes = request.nodes.map((wanted) =>
    decideEntry<AlterNodeResult>(
      () => {
        refuseRepeated(String(wanted.nodeId))
        checkUnchanged(`node ${wanted.nodeId}`, existingNode(image, wanted.nodeId).changedVersion, request.asOfVersion)
        records.push(...alterNode(image, wanted, drained))
        return { nodeId: wanted.nodeId, error: undefined }
      },
      (error) => ({ nodeId: wanted.nodeId, error }),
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
    return setDraining({ ...node, moveThrottle: nextMoveThrottle(image, current, throttleBytesPerSecond) }, draining)
  }
  switch (action) {
    case 'drain':
      if (!node.draining) checkPlaces(image, nodeId, drained)
      return [record(true)]
    case 'undrain':
      // Recorded also for a node that is not drained: an earlier request to drain it comes too late from here on.
      return [record(false)]
    case 'remove':
      // A node that shuts down in order is fenced only a session later, and is gone before that.
      if (!node.fenced && !node.shuttingDown) throw new TidemarkError('NODE_IN_USE', `node ${nodeId} is alive; stop it first`)
      checkEmpty(image, nodeId)
      return [{ record: { $case: 'removeNode', value: { nodeId } } }]
    case undefined:
      throw new TidemarkError('INVALID_REQUEST', `the request does not say what shall become of node ${nodeId}`)
  }
}

/** Refuses a drain that could not end. */
function checkPlaces(image: MetadataImage, nodeId: number, drained: readonly number[]): void {
  const places = [...image.nodes.values()].filter(
    (node) => node.roles.includes('broker') && !node.draining && node.nodeId !== nodeId && !drained.includes(node.nodeId),
  ).length
  for (const { name, partitions } of image.topics.values()) {
    const replicas = Math.max(
      0,
      ...partitions
        .map((state) => targetReplicas(state))
        .filter((ids) => ids.includes(nodeId))
        .map((ids) => ids.length),
    )
    if (replicas > places)
      throw new TidemarkError(
        'NODE_IN_USE',
        `topic ${name} has ${replicas} replicas, and only ${places} nodes would be left to hold them; add a node or take replicas away first`,
      )
  }
}

function checkEmpty(image: MetadataImage, nodeId: number): void {
  for (const { name, partitions } of image.topics.values()) {
    const held = partitions.findIndex(({ replicas }) => replicas.includes(nodeId))
    if (held >= 0) throw new TidemarkError('NODE_IN_USE', `node ${nodeId} holds a replica of ${name}-${held}; drain it first`)
  }
}
