/** The `Controller` service, which other nodes call on a controller. */
import { fetchMetadata, serializeFeedResponse } from '../../../../controller/feed/metadata-feed.ts'
import { decodeRequest, encodeResponse } from '../../../../controller/requests/request-codec.ts'
import type { ControllerCall, ControllerCalls, WireRequestOf, WireResponseOf } from '../../../../controller/requests/requests.ts'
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
  const handle = <Call extends ControllerCall>(name: Call, version?: () => number) =>
    unary<WireRequestOf<Call>, WireResponseOf<Call>>(async (message, call) => {
      const controller: ControllerCalls = existing().controller
      return encodeResponse(name, await controller[name](decodeRequest(name, message), signalOf(call)))
    }, version)
  const version = (): number => existing().controller.image.version
  const changes = Object.keys(ControllerService).map((name) => [name, handle(name as ControllerCall, version)])
  return {
    // By default, the sender learns the metadata version of its change and waits for it. A node's own requests, below, do not wait.
    ...(Object.fromEntries(changes) as ControllerServer),
    registerNode: unary(async (request, call) => {
      const { log, controller } = existing()
      checkMayGrow({ config, image: controller.image, voterIds: log.status.confState.voters }, request)
      return encodeResponse('registerNode', await controller.registerNode(request, signalOf(call)))
    }),
    heartbeat: handle('heartbeat'),
    alterPartitions: handle('alterPartitions'),
    distrustReplicas: handle('distrustReplicas'),
    allocateProducerIds: handle('allocateProducerIds'),
    readMetadataVersion: handle('readMetadataVersion'),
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
