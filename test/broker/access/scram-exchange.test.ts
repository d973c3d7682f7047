/** How a node handles valid and invalid SCRAM messages (threats S04 and S09 in test/integration/auth/README.md). */
import { beforeAll, describe, expect, it } from 'vitest'
import { ScramExchange, type Secrets, secretsOf } from '../../../broker/access/scram-exchange.ts'
import { saltPassword, SCRAM_MECHANISMS, type ScramMechanism } from '../../../protocol/scram.ts'
import { fc } from '../../support/properties.ts'
import { ScramClient } from './scram-client.ts'

const SALT = Buffer.from('W22ZaJ0SNY7soEsUEjb6gQ==', 'base64')
const NONCE = '%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0'

const secrets = new Map<ScramMechanism, Secrets>()
beforeAll(async () => {
  for (const mechanism of SCRAM_MECHANISMS)
    secrets.set(mechanism, secretsOf(mechanism, await saltPassword(mechanism, 'pencil', SALT, 4096), SALT, 4096))
})

/** Creates the server side of a SCRAM exchange in which every user has the password `pencil`. `asked` collects the user names looked up. */
function exchange(mechanism: ScramMechanism = 'SCRAM-SHA-256', asked: string[] = []): ScramExchange {
  return new ScramExchange(
    mechanism,
    (user) => {
      asked.push(user)
      return secrets.get(mechanism) as Secrets
    },
    () => NONCE,
  )
}

const FIRST = 'n,,n=user,r=rOprNGfwEbeRWgbNEkqO'
const LAST = `c=biws,r=rOprNGfwEbeRWgbNEkqO${NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=`

describe('S09 an exchange', () => {
  it('matches the example in RFC 7677', () => {
    const one = exchange()
    expect(one.begin(FIRST)).toBe(`r=rOprNGfwEbeRWgbNEkqO${NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096`)
    expect(one.isProven).toBe(false)
    expect(one.finish(LAST)).toBe('v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=')
    expect([one.user, one.isProven]).toEqual(['user', true])
  })

  it.each(SCRAM_MECHANISMS)('by %s authenticates a client with the password, and proves that the node has the credential', (mechanism) => {
    const [one, client] = [exchange(mechanism), new ScramClient('user', 'pencil', mechanism)]
    expect(client.believes(one.finish(client.last(one.begin(client.first))))).toBe(true)
    const [other, guesser] = [exchange(mechanism), new ScramClient('user', 'pencils', mechanism)]
    expect(() => other.finish(guesser.last(other.begin(guesser.first)))).toThrow('invalid user name or password')
    expect(other.isProven).toBe(false)
  })

  it('accepts the nonce format of old librdkafka versions, and no other variation', () => {
    const [one, client] = [exchange(), new ScramClient('user', 'pencil')]
    expect(client.believes(one.finish(client.last(one.begin(client.first), 'rOprNGfwEbeRWgbNEkqO')))).toBe(true)
    const other = exchange()
    const last = client.last(other.begin(client.first), 'x')
    expect(() => other.finish(last)).toThrow('does not match the exchange')
  })

  it('accepts names with characters that RFC 5802 escapes', () => {
    for (const name of ['a,b=c', '=2C', 'žluťoučký 東京']) {
      const asked: string[] = []
      exchange('SCRAM-SHA-256', asked).begin(new ScramClient(name, '').first)
      expect(asked).toEqual([name])
    }
  })

  it('does not allow authenticating as another user', () => {
    expect(() => exchange().begin('n,a=admin,n=user,r=abc')).toThrow('the authorization identity must equal the user name')
    const one = exchange()
    one.begin('n,a=user,n=user,r=abc')
    expect(one.user).toBe('user')
  })
})

describe('S04, S09 an exchange fails', () => {
  it.each([
    ['a nonce that is not the one of the node', LAST.replace(NONCE, `${NONCE}x`)],
    ['the nonce of the client alone', LAST.replace(NONCE, '')],
    ['another header than at first', LAST.replace('c=biws', 'c=eSws')],
    ['a changed proof', LAST.replace('p=dH', 'p=dI')],
    ['a proof that goes on', LAST.replace('VQ=', 'VQAA')],
    ['a proof that stops', LAST.replace('AndVQ=', '')],
    ['no proof', LAST.replace(/,p=.*/, '')],
    ['nothing', ''],
  ])('with %s, and later messages do not authenticate', (_, last) => {
    const one = exchange()
    one.begin(FIRST)
    expect(() => one.finish(last)).toThrow(expect.objectContaining({ code: 'UNAUTHENTICATED' }))
    expect(() => one.finish(LAST)).toThrow('unexpected client-final message')
    expect(one.isProven).toBe(false)
  })

  it.each([
    ['channel binding', 'p=tls-unique,,n=user,r=abc', 'channel binding is not supported'],
    ['no name', 'n,,n=,r=abc', 'RFC 5802'],
    ['no nonce', 'n,,n=user,r=', 'RFC 5802'],
    ['an extension that must be understood', 'n,,m=x,n=user,r=abc', 'RFC 5802'],
    ['a name that is not written as it should be', 'n,,n=a=b,r=abc', 'the user name is not escaped'],
    ['a nonce with a comma', 'n,,n=user,r=a,b', 'RFC 5802'],
  ])('with %s at the beginning', (_, first, message) => {
    expect(() => exchange().begin(first)).toThrow(message)
  })

  it('with reordered or duplicate messages', () => {
    expect(() => exchange().finish(LAST)).toThrow('unexpected client-final message')
    const one = exchange()
    one.begin(FIRST)
    expect(() => one.begin(FIRST)).toThrow('the exchange has already started')
    one.finish(LAST)
    expect(() => one.finish(LAST)).toThrow('unexpected client-final message')
  })

  it('with a clear error for arbitrary input', async () => {
    const refused = (run: () => unknown): void => {
      try {
        run()
      } catch (error) {
        expect(error).toMatchObject({ code: 'UNAUTHENTICATED' })
      }
    }
    await fc.assert(
      fc.property(fc.string({ unit: 'binary' }), fc.string({ unit: 'binary' }), (first, last) => {
        const one = exchange()
        refused(() => one.begin(first))
        refused(() => one.finish(last))
        expect(one.isProven).toBe(false)
      }),
    )
  })
})
