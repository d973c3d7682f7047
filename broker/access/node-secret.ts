/**
 * The cluster secret. Calls between nodes carry a proof derived from it, and session tokens are signed with a second key derived from it.
 *
 * During a rotation a node also has a secondary secret, which it accepts but never presents or signs with.
 */
import { createHash, createHmac, timingSafeEqual } from 'node:crypto'
import * as grpc from '@grpc/grpc-js'
import { TidemarkError } from '../../protocol/errors.ts'
import { NODE_PROOF_HEADER } from '../../protocol/forwarding.ts'
import type { Dial } from '../../protocol/grpc-dial.ts'
import type { Files } from '../../runtime/runtime.ts'
import type { AuthSettings } from '../config/node-config.ts'
import { readSecretFile } from './secret-file.ts'
import type { SessionKeys } from './session-token.ts'

const { InterceptingCall, status } = grpc

const LENGTH_MIN = 16

export class NodeSecret {
  /** The value that this node presents to other nodes. */
  readonly proof: string
  readonly sessionKeys: SessionKeys
  /** Digests of the accepted proofs. */
  readonly #accepted: readonly Buffer[]

  constructor(secret: string, secondary?: string) {
    const others = secondary === undefined ? [] : [secondary]
    this.proof = proofOf(secret)
    this.sessionKeys = [sessionKeyOf(secret), ...others.map(sessionKeyOf)]
    this.#accepted = [secret, ...others].map((one) => digestOf(proofOf(one)))
  }

  /** Rejects with `INVALID_CONFIG`. */
  static async read({ clusterSecretFile, secondaryClusterSecretFile }: AuthSettings, files: Files): Promise<NodeSecret> {
    const secret = await readSecret('auth.cluster_secret_file', clusterSecretFile, files)
    if (secondaryClusterSecretFile === '') return new NodeSecret(secret)
    return new NodeSecret(secret, await readSecret('auth.secondary_cluster_secret_file', secondaryClusterSecretFile, files))
  }

  isProvenBy(proof: string): boolean {
    const digest = digestOf(proof)
    return this.#accepted.some((accepted) => timingSafeEqual(digest, accepted))
  }

  /** Wraps `dial` so that every call carries the proof. `refused` is called with the address of a node that rejects it. */
  dial(dial: Dial, refused: (address: string) => void): Dial {
    return (address, options, clock) => {
      const interceptors: grpc.Interceptor[] = [
        (call, next) =>
          new InterceptingCall(
            next(call),
            this.#proofRequester(() => refused(address)),
          ),
      ]
      return dial(address, { ...options, interceptors } as grpc.ClientOptions, clock)
    }
  }

  #proofRequester(refused: () => void): grpc.Requester {
    return {
      start: (metadata, _listener, next) => {
        metadata.set(NODE_PROOF_HEADER, this.proof)
        next(metadata, {
          onReceiveStatus(given, pass) {
            if (given.code === status.PERMISSION_DENIED) refused()
            pass(given)
          },
        })
      },
    }
  }
}

async function readSecret(setting: string, path: string, files: Files): Promise<string> {
  const secret = await readSecretFile(setting, path, files)
  if (secret.length < LENGTH_MIN)
    throw new TidemarkError(
      'INVALID_CONFIG',
      `the cluster secret in ${path} is too short: it has ${secret.length} characters, and at least ${LENGTH_MIN} are required`,
    )
  return secret
}

function proofOf(secret: string): string {
  return createHmac('sha256', secret).update('tidemark node').digest('base64url')
}

/** Independent of the proof, which crosses the network. */
function sessionKeyOf(secret: string): Buffer {
  return createHmac('sha256', secret).update('tidemark session key').digest()
}

function digestOf(text: string): Buffer {
  return createHash('sha256').update(text).digest()
}
