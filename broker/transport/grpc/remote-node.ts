/** The gRPC client with which the router (`broker/records/router.ts`) forwards calls to another node. */
import type { MethodDefinition } from '@grpc/grpc-js'
import type { PeerAddress, PeerChannels } from '../../../controller/peers/peer-channels.ts'
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { logService } from '../../../protocol/grpc/log-codec.ts'
import type { Hop, RemoteNode } from '../../records/remote-node.ts'
import { CODECS } from './codecs.ts'
import { decodeListOffsetsResults, encodeFetchRequest, encodeListOffsetsRequest, encodeProduceRequest } from '../../api/log-codec.ts'
import { type NodeCallStreams, STREAMED_NODE_METHODS } from './node-call-streams.ts'

type Send = <Request, Response>(method: MethodDefinition<Request, Response>, request: Request) => Promise<Response>

export function remoteNode(hop: Hop, address: PeerAddress | undefined, channels: PeerChannels, streams?: NodeCallStreams): RemoteNode {
  const { nodeId, ...options } = hop
  const send: Send = async (method, request) => {
    if (address === undefined) throw new TidemarkError('UNAVAILABLE', `node ${nodeId} has no known address`, { outcome: 'failed' })
    return (await channels.call(address, method, request, { ...options, isForwarded: true })).response
  }
  const call: RemoteNode['call'] = async (name, request) => {
    const streamed =
      address !== undefined && STREAMED_NODE_METHODS.includes(name) ? streams?.call(address, CODECS[name], request, hop) : undefined
    return (streamed ?? send(CODECS[name], request)) as never
  }
  return { call, ...recordCalls(send, nodeId) }
}

/** These calls use the zero-copy codecs of `logService` instead of the generated ones. */
function recordCalls(send: Send, nodeId: number): Omit<RemoteNode, 'call'> {
  return {
    listOffsets: async (partitions) => decodeListOffsetsResults(await send(logService.listOffsets, encodeListOffsetsRequest(partitions))),
    async fetch(request) {
      const { partitions } = await send(logService.fetch, encodeFetchRequest(request))
      return partitions.map((result) => ({ ...result, error: fromErrorDetail(result.error) }))
    },
    async produce(request) {
      const { partitions } = await send(logService.produce, encodeProduceRequest(request))
      const [result] = partitions
      if (result === undefined) throw new TidemarkError('INTERNAL', `node ${nodeId} returned no result`)
      const { error, notWritten, baseOffset } = result
      if (error !== undefined) throw fromErrorDetail(error, notWritten ? 'failed' : 'indeterminate')
      return baseOffset
    },
  }
}
