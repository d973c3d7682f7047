/**
 * A reverse proxy to the other nodes: `/nodes/2/healthz` is `/healthz` of node 2. A browser connects to one node only, but some data is
 * available only on a particular node.
 *
 * The target node authorizes the original client, as if it had connected directly. It trusts the forwarded client address only if the
 * request comes from another node.
 */
import type http from 'node:http'
import { createRequire } from 'node:module'
import net from 'node:net'
import type { NodeMetadata } from '../../../controller/metadata/image.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CALLER_HEADER, FORWARDED_FOR_HEADER, NODE_PROOF_HEADER } from '../../../protocol/grpc/forwarding.ts'
import { encodeCaller } from '../../access/forwarded-caller.ts'
import { isBasic } from '../../access/guard.ts'
import type { Broker } from '../../broker.ts'
import type { NodeTls } from '../tls/node-tls.ts'
import type { Exchange } from './exchange.ts'

const { request: httpRequest } = createRequire(import.meta.url)('node:http') as typeof http

const CONNECT_MAX_MS = 5000

/** The end-to-end headers that are forwarded. */
const REQUEST_HEADERS = [
  'accept',
  'connect-timeout-ms',
  'content-encoding',
  'content-length',
  'content-type',
  'if-match',
  'last-event-id',
  'traceparent',
  'tracestate',
  'user-agent',
]
const RESPONSE_HEADERS = ['cache-control', 'content-length', 'content-type', 'retry-after']

/** Proxies the request to `path` on node `nodeId`, and streams the response back. Throws `UNAVAILABLE` if that node cannot be reached. */
export async function forwardToNode(
  { request, response, peer, challenge }: Exchange,
  broker: Broker,
  tls: NodeTls | undefined,
  nodeId: number,
  path: string,
): Promise<void> {
  const node = broker.view.image.nodes.get(nodeId)
  if (node === undefined) throw new TidemarkError('UNSUPPORTED', `the cluster has no node ${nodeId}`)
  const { host, port } = node
  const headers = {
    ...pickHeaders(request.headers, REQUEST_HEADERS),
    host: `${host}:${port}`,
    connection: 'close',
    ...(await identityHeaders(broker, peer, request.headers.authorization)),
  }
  const socket = await connect(broker, tls, node)
  const { method } = request
  const upstreamRequest = httpRequest({ ...(method !== undefined && { method }), path, headers, createConnection: () => socket })
  response.once('close', () => upstreamRequest.destroy())
  const responded = new Promise<http.IncomingMessage>((resolve, reject) => upstreamRequest.once('response', resolve).once('error', reject))
  request.pipe(upstreamRequest)
  // If the target node responds before it has read the whole body, discard the rest. Many clients read no response until they have sent
  // their whole body.
  upstreamRequest.once('close', () => request.unpipe(upstreamRequest).resume())
  const upstreamResponse = await responded.catch((error: unknown) => {
    throw unreachable(nodeId, error)
  })
  if (upstreamResponse.statusCode === 401) response.setHeader('www-authenticate', challenge)
  response.writeHead(upstreamResponse.statusCode ?? 502, pickHeaders(upstreamResponse.headers, RESPONSE_HEADERS))
  upstreamResponse.once('error', () => response.destroy())
  upstreamResponse.pipe(response)
}

/**
 * Returns the headers that authenticate the client to the target node. A token is forwarded unchanged. A client certificate or a password
 * is verified here, because only this node sees the client's connection, and the target node receives the resulting identity.
 */
async function identityHeaders(
  { guard, view, config }: Broker,
  peer: string,
  authorization: string | undefined,
): Promise<http.OutgoingHttpHeaders> {
  const credentials = authorization === undefined ? {} : { authorization }
  if (guard === undefined) return credentials
  const relayed = { [NODE_PROOF_HEADER]: guard.nodeProof, [FORWARDED_FOR_HEADER]: peer }
  const isVerifiedHere = authorization === undefined ? guard.certificateLogin(peer) !== undefined : isBasic(authorization)
  if (!isVerifiedHere) return { ...relayed, ...credentials }
  const caller = encodeCaller(await guard.identify(peer, authorization), undefined, view.image.version)
  // A node that does not share a secret with this one ignores the identity, and still needs the password.
  const isTrusted = config.auth.clusterSecretFile !== ''
  return { ...relayed, [CALLER_HEADER]: caller, ...(!isTrusted && credentials) }
}

async function connect(broker: Broker, tls: NodeTls | undefined, { nodeId, host, port }: NodeMetadata): Promise<net.Socket> {
  const socket = net.connect({ host, port, noDelay: true })
  const deadline = broker.runtime.timers.after(CONNECT_MAX_MS, () => socket.destroy(new TidemarkError('REQUEST_TIMED_OUT')))
  try {
    await new Promise<void>((resolve, reject) => socket.once('connect', resolve).once('error', reject))
    return (await tls?.secure(socket, `${host}:${port}`)) ?? socket
  } catch (error) {
    socket.destroy()
    throw unreachable(nodeId, error)
  } finally {
    deadline.cancel()
  }
}

function unreachable(nodeId: number, cause: unknown): TidemarkError {
  return new TidemarkError('UNAVAILABLE', `cannot reach node ${nodeId} from this node: ${(cause as Error).message}`, { cause })
}

function pickHeaders(headers: http.IncomingHttpHeaders, names: readonly string[]): http.OutgoingHttpHeaders {
  return Object.fromEntries(names.flatMap((name) => (headers[name] === undefined ? [] : [[name, headers[name]]])))
}
