/** A SCRAM client, written from RFC 5802 and 7677 independently of the product's implementation. */
import { createHash, createHmac, pbkdf2Sync } from 'node:crypto'

export class ScramClient {
  readonly first: string
  readonly #bare: string
  readonly #password: string
  readonly #digest: string
  #signature = ''

  constructor(user: string, password: string, mechanism = 'SCRAM-SHA-256', nonce = 'rOprNGfwEbeRWgbNEkqO') {
    this.#bare = `n=${user.replaceAll('=', '=3D').replaceAll(',', '=2C')},r=${nonce}`
    this.first = `n,,${this.#bare}`
    this.#password = password
    this.#digest = mechanism === 'SCRAM-SHA-256' ? 'sha256' : 'sha512'
  }

  /** Builds the client-final message from the server-first message. `repeated` is prepended to the nonce. */
  last(answer: string, repeated = ''): string {
    const [, nonce = '', salt = '', iterations = ''] = /^r=([^,]+),s=([^,]+),i=(\d+)$/.exec(answer) ?? []
    const bytes = this.#digest === 'sha256' ? 32 : 64
    const salted = pbkdf2Sync(this.#password, Buffer.from(salt, 'base64'), Number(iterations), bytes, this.#digest)
    const clientKey = this.#mac(salted, 'Client Key')
    const said = `c=biws,r=${repeated}${nonce}`
    const whole = `${this.#bare},${answer},${said}`
    const mask = this.#mac(createHash(this.#digest).update(clientKey).digest(), whole)
    const proof = Buffer.from(clientKey.map((byte, at) => byte ^ (mask[at] as number)))
    this.#signature = this.#mac(this.#mac(salted, 'Server Key'), whole).toString('base64')
    return `${said},p=${proof.toString('base64')}`
  }

  /** Verifies the server signature, which proves that the node has the credential. */
  believes(answer: string): boolean {
    return answer === `v=${this.#signature}`
  }

  #mac(key: Buffer, text: string): Buffer {
    return createHmac(this.#digest, key).update(text).digest()
  }
}
