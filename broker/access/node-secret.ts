/**
 * The cluster secret. Calls between nodes carry a proof derived from it, and session tokens are signed with a second key derived from it.
 *
 * During a rotation a node also has a secondary secret, which it accepts but never presents or signs with.
 */
import { createHash, createHmac, timingSafeEqual } from 'node:crypto'
import * as grpc from '@grpc/grpc-js'
import { TidemarkError } from '../../protocol/errors.ts'
import { NODE_PROOF_HEADER } from '../../protocol/grpc/forwarding.ts'
import type { Dial } from '../../protocol/grpc/grpc-dial.ts'
import type { Files } from '../../runtime/runtime.ts'
import type { AuthSettings } from '../config/node-config.ts'
import { readSecretFile } from './secret-file.ts'
import type { SessionKeys } from './session-token.ts'

const { InterceptingCall, status } = grpc

const LENGTH_MIN = 16

export class NodeSecret {
  /** The value, derived from the cluster secret, that this node sends to authenticate itself to other nodes. */
  readonly proof: string
  readonly sessionKeys: SessionKeys
  /**
   * Digests of the proofs that this node accepts from other nodes: one for the cluster secret, and one for the secondary secret if it is
   * set.
   */
  readonly #accepted: readonly Buffer[]

  constructor(secret: string, secondary?: string) {
    const others = secondary === undefined ? [] : [secondary]
    this.proof = proofOf(secret)
    this.sessionKeys = [sessionKeyOf(secret), ...others.map(sessionKeyOf)]
    this.#accepted = [secret, ...others].map((one) => digestOf(proofOf(one)))
  }

  /**
   * Reads the cluster secret and the optional secondary secret. Rejects with `INVALID_CONFIG` if a file is unreadable or invalid, or a
   * secret is too short.
   */
  static async read({ clusterSecretFile, secondaryClusterSecretFile }: AuthSettings, files: Files): Promise<NodeSecret> {
    const secret = await readSecret('auth.cluster_secret_file', clusterSecretFile, files)
    if (secondaryClusterSecretFile === '') return new NodeSecret(secret)
    return new NodeSecret(secret, await readSecret('auth.secondary_cluster_secret_file', secondaryClusterSecretFile, files))
  }

  isProvenBy(proof: string): boolean {
    const digest = digestOf(proof)
    return this.#accepted.some((accepted) => timingSafeEqual(digest, accepted))
  }

  /**
   * Wraps `dial` so that every call to another node carries this node's proof of the cluster secret. `refused` is called with the address
   * of a node that rejects the proof.
   */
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

/**
 * Derives the key that signs session tokens. It must be independent of the value from `proofOf`, because that value is sent over the
 * network.
 */
function sessionKeyOf(secret: string): Buffer {
  return createHmac('sha256', secret).update('tidemark session key').digest()
}

function digestOf(text: string): Buffer {
  return createHash('sha256').update(text).digest()
}
