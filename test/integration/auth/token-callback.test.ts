/** Library clients with short-lived OIDC tokens. */
import { expect, it } from 'vitest'
import { numbers } from '../cluster-support.ts'
import { SECURED_CLUSTER } from '../topologies.ts'
import { GUARDED_AUTH } from './auth-support.ts'
import { MockProvider } from './mock-provider.ts'

it('producers, consumers and workers outlive their tokens, a key rotation and a failing callback', async () => {
  const provider = await MockProvider.start()
  let key = await provider.addKey('first')
  const cluster = await SECURED_CLUSTER.deploy({ settings: { auth: { ...GUARDED_AUTH, oidc: provider.settings } } })
  await cluster.createTopic('t', { partitions: 2 })
  const expiries: number[] = []
  let callCount = 0
  const token = async (): Promise<string> => {
    callCount++
    if (callCount === 2) throw new Error('the token endpoint is down')
    if (callCount === 3) key = await provider.addKey('second')
    expiries.push(Date.now() + 3000)
    return key.sign({ exp: (expiries.at(-1) ?? 0) / 1000 })
  }
  const tm = await cluster.connect({ auth: { token } })

  const [read, handled, worked] = [new Set<string>(), new Set<string>(), new Set<string>()]
  const failures: unknown[] = []
  const reader = tm.consumer('t', { start: 'earliest' })
  const running = [
    (async () => {
      for await (const { value } of reader) read.add(String(value))
    })(),
    tm.consumer('t', { group: 'members', start: 'earliest' }).run(({ value }) => void handled.add(String(value))),
    tm.queue('t', { group: 'workers', start: 'earliest' }).work(({ value }) => void worked.add(String(value))),
  ]
  for (const one of running) Promise.resolve(one).catch((error: unknown) => failures.push(error))
  let sent = 0
  const produce = async (): Promise<void> => {
    const producer = tm.producer({})
    while (Date.now() <= (expiries[2] ?? Number.POSITIVE_INFINITY)) await producer.send('t', { value: `${sent++}` })
  }
  await Promise.all([produce(), produce()])
  await expect.poll(() => [failures, read.size, handled.size, worked.size]).toEqual([[], sent, sent, sent])
  expect(read).toEqual(new Set(numbers(sent)))
  await reader.close()

  const failing = { token: () => Promise.reject(new Error('invalid_client')) }
  await expect(cluster.connect({ auth: failing, connectTimeout: 500 })).rejects.toThrow('the auth.token function failed: invalid_client')
  await expect(cluster.connect({ auth: { token: () => '' } })).rejects.toMatchObject({ code: 'USAGE' })
  const foreign = { token: () => key.sign({ aud: 'other', exp: Date.now() / 1000 + 60 }) }
  await expect(cluster.connect({ auth: foreign })).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})
