/**
 * The server side of SCRAM (RFC 5802). The client proves that it has the password without sending it, and the node proves that it has the
 * user's credential. Channel binding is not supported.
 *
 * An unknown user fails at the same step and with the same error as a wrong password, which prevents user enumeration.
 *
 * No SCRAM library is used, because `node:crypto` does the cryptography and only two messages remain to be handled. Handling them requires
 * decoy credentials and a workaround for librdkafka's nonce, which a conforming implementation rejects.
 */
import { timingSafeEqual } from 'node:crypto'
import { TidemarkError } from '../../protocol/errors.ts'
import type { ScramCredential } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { hash, hmac, keysOf, type ScramMechanism, saltPassword } from '../../protocol/scram.ts'

export type Secrets = Pick<ScramCredential, 'iterations' | 'salt' | 'storedKey' | 'serverKey'>

/** Returns the user's credential or, for an unknown user, a decoy that matches no password. */
export type FindSecrets = (user: string, mechanism: ScramMechanism) => Secrets

/** Derives the stored credential from a salted password. */
export function secretsOf(mechanism: ScramMechanism, saltedPassword: Uint8Array, salt: Buffer, iterations: number): Secrets {
  const { clientKey, serverKey } = keysOf(mechanism, saltedPassword)
  return { iterations, salt, storedKey: hash(mechanism, clientKey), serverKey }
}

/** Verifies a plaintext password against a stored credential. */
export async function verifyPassword(
  mechanism: ScramMechanism,
  { iterations, salt, storedKey }: Secrets,
  password: string,
): Promise<boolean> {
  const salted = await saltPassword(mechanism, password, salt, iterations)
  return timingSafeEqual(secretsOf(mechanism, salted, salt, iterations).storedKey, storedKey)
}

/**
 * The state of one SCRAM exchange, which has two client messages and two responses. The methods throw `UNAUTHENTICATED` for a malformed
 * message or a wrong password, which ends the exchange.
 */
export class ScramExchange {
  readonly #mechanism: ScramMechanism
  readonly #findSecrets: FindSecrets
  readonly #makeNonce: () => string
  #user = ''
  #secrets: Secrets | undefined
  /** The strings that the client-final message may consist of, once its proof field is removed. */
  #expected: readonly string[] = []
  #transcript = ''
  #isProven = false

  /** `makeNonce` must return a unique string of printable characters without a comma. */
  constructor(mechanism: ScramMechanism, findSecrets: FindSecrets, makeNonce: () => string) {
    this.#mechanism = mechanism
    this.#findSecrets = findSecrets
    this.#makeNonce = makeNonce
  }

  /** The claimed user name. It is authenticated only once `isProven` is true. */
  get user(): string {
    return this.#user
  }

  get isProven(): boolean {
    return this.#isProven
  }

  get isStarted(): boolean {
    return this.#secrets !== undefined
  }

  /** Handles the client-first message (`n,,n=user,r=nonce`) and returns the server-first message (`r=nonce…,s=salt,i=iterations`). */
  begin(message: string): string {
    if (this.isStarted) throw malformed('the exchange has already started')
    const parts = /^([ny]),(?:a=([^,]*))?,(n=([^,]+),r=([!-+\--~]+))$/.exec(message)
    if (parts === null)
      throw malformed(
        message.startsWith('p=') ? 'channel binding is not supported' : 'the client-first message does not conform to RFC 5802',
      )
    const [, binding = '', authorizationId, bare = '', name = '', nonce = ''] = parts
    this.#user = decodeName(name)
    if (authorizationId !== undefined && decodeName(authorizationId) !== this.#user)
      throw malformed('the authorization identity must equal the user name')
    const secrets = this.#findSecrets(this.#user, this.#mechanism)
    this.#secrets = secrets
    const combinedNonce = `${nonce}${this.#makeNonce()}`
    const serverFirst = `r=${combinedNonce},s=${Buffer.from(secrets.salt).toString('base64')},i=${secrets.iterations}`
    const header = `${binding},${authorizationId === undefined ? '' : `a=${authorizationId}`},`
    const bound = `c=${Buffer.from(header).toString('base64')}`
    // Also accept the client nonce twice in a row, as librdkafka before 2.6.1 sends it (kcat and many other clients use librdkafka). The
    // server nonce is still verified.
    this.#expected = [`${bound},r=${combinedNonce}`, `${bound},r=${nonce}${combinedNonce}`]
    this.#transcript = `${bare},${serverFirst}`
    return serverFirst
  }

  /** Verifies the client-final message (`c=…,r=nonce…,p=proof`) and returns the server-final message (`v=signature`). */
  finish(message: string): string {
    const secrets = this.#secrets
    if (secrets === undefined || this.#expected.length === 0) throw malformed('unexpected client-final message')
    const expected = this.#expected
    this.#expected = []
    const [, finalWithoutProof = '', proof = ''] = /^(.*),p=([A-Za-z0-9+/]+={0,2})$/s.exec(message) ?? []
    if (!expected.includes(finalWithoutProof))
      throw malformed('the nonce or channel binding of the client-final message does not match the exchange')
    const mechanism = this.#mechanism
    const authMessage = `${this.#transcript},${finalWithoutProof}`
    const signature = hmac(mechanism, secrets.storedKey, authMessage)
    const given = Buffer.from(proof, 'base64')
    const clientKey = signature.map((byte, at) => byte ^ (given[at] ?? 0))
    const isValid = timingSafeEqual(hash(mechanism, clientKey), secrets.storedKey) && given.length === signature.length
    if (!isValid) throw wrongPassword()
    this.#isProven = true
    return `v=${hmac(mechanism, secrets.serverKey, authMessage).toString('base64')}`
  }
}

const WRONG_PASSWORD = 'invalid user name or password'

/** The same error for an unknown user and a wrong password, so that it does not reveal which users exist. */
export function wrongPassword(): TidemarkError {
  return new TidemarkError('UNAUTHENTICATED', WRONG_PASSWORD, { outcome: 'failed' })
}

export function isWrongPassword(error: TidemarkError): boolean {
  return error.message === WRONG_PASSWORD
}

function malformed(problem: string): TidemarkError {
  return new TidemarkError('UNAUTHENTICATED', `invalid SCRAM exchange: ${problem}`, { outcome: 'failed' })
}

function decodeName(text: string): string {
  if (/=(?!2C|3D)/.test(text)) throw malformed('the user name is not escaped as RFC 5802 requires')
  return text.replaceAll('=2C', ',').replaceAll('=3D', '=')
}
