/** The `Controller` service, which other nodes call on a controller. */
import { fetchMetadata, serializeFeedResponse } from '../../../../controller/feed/metadata-feed.ts'
import { toWireHandler, type WireRequestOf, type WireResponseOf } from '../../../../controller/requests/request-codec.ts'
import type { ControllerCall } from '../../../../controller/requests/requests.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import { type ControllerServer, ControllerService } from '../../../../protocol/gen/tidemark/v1/controller.ts'
import type { ClusterMember, ControllerNode } from '../../../membership/controller-node.ts'
import { checkMayGrow } from '../../../membership/operations/first-node.ts'
import { signalOf, unary } from '../calls.ts'

export const CONTROLLER_SERVICE: typeof ControllerService = {
  ...ControllerService,
  fetchMetadata: { ...ControllerService.fetchMetadata, responseSerialize: serializeFeedResponse },
}

export function createControllerService({ controllerNode, probeNode, config }: ClusterMember): ControllerServer {
  const existing = (): ControllerNode => {
    const found = controllerNode()
    if (found === undefined)
      throw new TidemarkError('UNAVAILABLE', 'the node is not a controller, or its controller has not started yet', { retryAfterMs: 100 })
    return found
  }
  const handle = <Call extends ControllerCall>(call: Call, version?: () => number) => {
    const handler = toWireHandler(call, () => existing().controller)
    return unary<WireRequestOf<Call>, WireResponseOf<Call>>((request, serverCall) => handler(request, signalOf(serverCall)), version)
  }
  const version = (): number => existing().controller.image.version
  const register = toWireHandler('registerNode', () => existing().controller)
  return {
    registerNode: unary(async (request, call) => {
      const { log, controller } = existing()
      checkMayGrow({ config, image: controller.image, voterIds: log.status.confState.voters }, request)
      return register(request, signalOf(call))
    }),
    heartbeat: handle('heartbeat'),
    alterPartitions: handle('alterPartitions'),
    distrustReplicas: handle('distrustReplicas'),
    allocateProducerIds: handle('allocateProducerIds'),
    readMetadataVersion: handle('readMetadataVersion'),
    alterAccess: handle('alterAccess', version),
    alterPush: handle('alterPush', version),
    alterRoute: handle('alterRoute', version),
    alterMirror: handle('alterMirror', version),
    alterTopology: handle('alterTopology', version),
    commitArchives: handle('commitArchives', version),
    restoreMetadata: handle('restoreMetadata', version),
    raiseFeatureLevel: handle('raiseFeatureLevel', version),
    allocateSchemaId: handle('allocateSchemaId', version),
    probeNode: unary(probeNode),
    fetchMetadata: unary(async (request, call) => {
      const { log, controller } = existing()
      const { clusterId } = controller.image
      if (request.clusterId !== '' && clusterId !== '' && request.clusterId !== clusterId)
        throw new TidemarkError(
          'INCONSISTENT_CLUSTER_ID',
          `node ${request.nodeId} belongs to cluster ${request.clusterId}, and this is cluster ${clusterId}`,
        )
      return fetchMetadata(log, controller.view, request, signalOf(call))
    }),
  }
}
