/** The client with which the router (`broker/records/router.ts`) forwards calls to another node. */
import type { PeerAddress, PeerChannels } from '../../../controller/peers/peer-channels.ts'
import type { ListOffsetsResponse } from '../../../protocol/gen/tidemark/v1/log.ts'
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { FetchResponseMessage, ProduceResponseMessage } from '../../../protocol/grpc/log-codec.ts'
import type { MethodName } from '../../records/method.ts'
import type { Hop, RemoteNode } from '../../records/remote-node.ts'
import { CODECS } from './codecs.ts'
import { decodeListOffsetsResults, encodeFetchRequest, encodeListOffsetsRequest, encodeProduceRequest } from '../../api/log-codec.ts'
import type { NodeCallStreams } from './node-call-streams.ts'

export function remoteNode(hop: Hop, address: PeerAddress | undefined, channels: PeerChannels, streams?: NodeCallStreams): RemoteNode {
  const { nodeId } = hop
  const send = async <Response>(name: MethodName, request: unknown): Promise<Response> => {
    if (address === undefined) throw new TidemarkError('UNAVAILABLE', `node ${nodeId} has no known address`, { outcome: 'failed' })
    try {
      const streamed = streams?.call(address, name, request, hop)
      if (streamed !== undefined) return (await streamed) as Response
    } catch (error) {
      if (TidemarkError.from(error).code !== 'UNSUPPORTED') throw error
    }
    return (await channels.call(address, CODECS[name], request, { ...hop, isForwarded: true })).response as Response
  }
  return {
    call: send,
    listOffsets: async (partitions) =>
      decodeListOffsetsResults(await send<ListOffsetsResponse>('Log/ListOffsets', encodeListOffsetsRequest(partitions))),
    async fetch(request) {
      const { partitions } = await send<FetchResponseMessage>('Log/Fetch', encodeFetchRequest(request))
      return partitions.map((result) => ({ ...result, error: fromErrorDetail(result.error) }))
    },
    async produce(request) {
      const { partitions } = await send<ProduceResponseMessage>('Log/Produce', encodeProduceRequest(request))
      const [result] = partitions
      if (result === undefined) throw new TidemarkError('INTERNAL', `node ${nodeId} returned no result`)
      const { error, notWritten, baseOffset } = result
      if (error !== undefined) throw fromErrorDetail(error, notWritten ? 'failed' : 'indeterminate')
      return baseOffset
    },
  }
}
