/**
 * Authenticates each gRPC call from its headers, before any message is read.
 *
 * Nodes authenticate with a proof of the cluster secret. Only nodes may call the inter-node services, and only nodes are trusted to forward
 * requests. A client presents a token, a password or a client certificate. A client without credentials is rejected unless anonymous access
 * is allowed.
 */
import * as grpc from '@grpc/grpc-js'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CALLER_HEADER, FORWARDED_HEADER, NODE_PROOF_HEADER } from '../../../protocol/grpc/forwarding.ts'
import { type Access, NODE_ACCESS } from '../../access/access.ts'
import type { Guard } from '../../access/guard.ts'
import { GRPC_PERMISSIONS } from '../../api/methods.ts'
import { setAccessOfCall } from './call-access.ts'
import { PATH_PREFIX } from './codecs.ts'
import { isForNodes, notFromNode, UNAUTHENTICATED_CALLS } from './requests.ts'
import { statusOf, stillStarting } from './status.ts'

/**
 * Creates the interceptor that authenticates each call. `isStarting` returns true until the node has loaded the cluster metadata, which
 * holds the users and ACLs.
 */
export function identifyCallers(guard: Guard, isStarting: () => boolean): grpc.ServerInterceptor {
  return ({ path }, call) =>
    new grpc.ServerInterceptingCall(call, {
      start: (next) =>
        next({
          onReceiveMetadata: (metadata, pass) => {
            authenticate(guard, path, call.getPeer(), metadata, isStarting()).then(
              (access) => {
                setAccessOfCall(metadata, access)
                pass(metadata)
              },
              (error: unknown) => call.sendStatus(statusOf(error)),
            )
          },
        }),
    })
}

async function authenticate(guard: Guard, path: string, peer: string, metadata: grpc.Metadata, isStarting: boolean): Promise<Access> {
  if (guard.isNode(textOf(metadata, NODE_PROOF_HEADER))) {
    const caller = textOf(metadata, CALLER_HEADER)
    return caller === undefined ? NODE_ACCESS : guard.forwarded(caller)
  }
  metadata.remove(CALLER_HEADER)
  if (guard.control.isEnforced) {
    if (isForNodes(path)) throw notFromNode(path)
    metadata.remove(FORWARDED_HEADER)
  }
  // A starting node cannot authenticate clients yet. It returns a retriable error, because clients do not retry `UNAUTHENTICATED`.
  // Inter-node calls are exempt: unless ACLs are enforced, they may arrive without a proof of the cluster secret.
  if (isStarting && !isForNodes(path) && !UNAUTHENTICATED_CALLS.test(path)) throw stillStarting()
  return authenticateClient(guard, path, peer, textOf(metadata, 'authorization'))
}

/** Authenticates a client from its `authorization` header, and returns its permissions. */
async function authenticateClient(guard: Guard, path: string, peer: string, authorization: string | undefined): Promise<Access> {
  if (UNAUTHENTICATED_CALLS.test(path)) return guard.accessOf(peer)
  if (guard.control.isEnforced && GRPC_PERMISSIONS[path.slice(PATH_PREFIX.length)] === undefined)
    throw new TidemarkError('CLUSTER_AUTHORIZATION_FAILED', `no permission is defined for ${path}, so it cannot be called`, {
      outcome: 'failed',
    })
  return guard.admit(peer, authorization)
}

function textOf(metadata: grpc.Metadata, header: string): string | undefined {
  return metadata.get(header)[0]?.toString()
}
