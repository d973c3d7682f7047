/**
 * Finds out who calls, before anything of the call is read but its headers.
 *
 * Nodes prove that they are some. Only they reach the services that are for nodes, and only they are believed that they pass a request on. A
 * client shows a token or a password, or has shown a certificate. Who shows nothing gets no further while nobody is allowed anything
 * without a log-in.
 */
import type * as grpc from '@grpc/grpc-js'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CALLER_HEADER, FORWARDED_HEADER, NODE_PROOF_HEADER } from '../../../protocol/forwarding.ts'
import { type Access, NODE_ACCESS } from '../../access/access.ts'
import { GRPC_RIGHTS } from '../../access/call-rights.ts'
import type { Guard } from '../../access/guard.ts'
import { setAccessOfCall } from './call-access.ts'
import { grpcJs } from './grpc-js.ts'
import { INTER_NODE_CALLS, UNAUTHENTICATED_CALLS } from './requests.ts'
import { statusOf, stillStarting } from './status.ts'

const PREFIX = '/tidemark.v1.'

/** `isStarting`: the node has not loaded the cluster metadata yet, so it does not know the users and ACLs. */
export function identifyCallers(guard: Guard, isStarting: () => boolean): grpc.ServerInterceptor {
  return ({ path }, call) =>
    new (grpcJs().ServerInterceptingCall)(call, {
      start: (next) =>
        next({
          onReceiveMetadata: (metadata, pass) => {
            admit(guard, path, call.getPeer(), metadata, isStarting()).then(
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

async function admit(guard: Guard, path: string, peer: string, metadata: grpc.Metadata, isStarting: boolean): Promise<Access> {
  if (guard.isNode(textOf(metadata, NODE_PROOF_HEADER))) {
    const caller = textOf(metadata, CALLER_HEADER)
    return caller === undefined ? NODE_ACCESS : guard.forwarded(caller)
  }
  metadata.remove(CALLER_HEADER)
  if (guard.control.isEnforced) {
    if (INTER_NODE_CALLS.test(path))
      throw new TidemarkError(
        'CLUSTER_AUTHORIZATION_FAILED',
        `${path} is for the nodes of the cluster, which show what is in auth.cluster_secret_file`,
        { outcome: 'failed' },
      )
    metadata.remove(FORWARDED_HEADER)
  }
  // `UNAUTHENTICATED` would be final for a valid client. Unless ACLs are enforced, other nodes may call without a proof.
  if (isStarting && !INTER_NODE_CALLS.test(path) && !UNAUTHENTICATED_CALLS.test(path)) throw stillStarting()
  return admitClient(guard, path, peer, textOf(metadata, 'authorization'))
}

/** The rights of a client that calls `path` and shows `authorization`. */
async function admitClient(guard: Guard, path: string, peer: string, authorization: string | undefined): Promise<Access> {
  if (UNAUTHENTICATED_CALLS.test(path)) return guard.accessOf(peer)
  if (guard.control.isEnforced && GRPC_RIGHTS[path.slice(PREFIX.length)] === undefined)
    throw new TidemarkError('CLUSTER_AUTHORIZATION_FAILED', `nothing says who may call ${path}`, { outcome: 'failed' })
  return guard.admit(peer, authorization)
}

function textOf(metadata: grpc.Metadata, header: string): string | undefined {
  return metadata.get(header)[0]?.toString()
}
