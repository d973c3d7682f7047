import { expect, it, vi } from 'vitest'
import { Receiver } from '../integration/webhooks/push-support.ts'
import { useNode } from './node.ts'

const { cli, createTopic, json } = useNode()

it('`tidemark webhook` creates, describes, updates, pauses and deletes a webhook', async () => {
  const topic = 'orders'
  await createTopic(topic)
  const receiver = await Receiver.start()
  const create = ['webhook', 'create', 'billing', '--topic', topic, '--to', receiver.url, '--filter', 'key=c*', '-H', 'x-team=a']
  const made = await cli(create)
  expect(made).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/^whsec_\S+\n$/),
    stderr: expect.stringContaining('cannot be shown again'),
  })
  expect(await cli(create)).toMatchObject({ code: 0, stdout: '', stderr: expect.stringContaining('billing already exists') })
  await cli(['produce', topic, '--key-separator', ':'], 'c1:one\nd1:two\n')
  await receiver.count(1)
  expect(receiver.received[0]).toMatchObject({ body: 'one', headers: { 'x-team': 'a' } })
  await vi.waitFor(async () => {
    const { stdout } = await cli(['webhook', 'list'])
    expect(stdout).toMatch(/billing +orders +http:\/\/127\.0\.0\.1:\d+\/hooks +active +1 +0/)
  }, 20_000)
  expect((await cli(['webhook', 'describe', 'billing'])).stdout).toMatch(
    /passed over +1[^]*headers +x-team[^]*sent +partition +offset[^]* 200 /,
  )
  expect(await cli(['webhook', 'update', 'billing', '-H', 'x-team=', '--attempts', '3'])).toMatchObject({ code: 0 })
  expect(await cli(['webhook', 'update', 'billing', '--take-ownership'])).toMatchObject({ code: 0 })
  expect(await json('webhook', 'list')).toEqual([expect.objectContaining({ name: 'billing', headers: [], attempts: 3, paused: false })])
  expect(await cli(['webhook', 'test', 'billing'])).toMatchObject({ code: 0, stderr: expect.stringContaining('responded with status 200') })
  expect(receiver.received.at(-1)?.body).toBe('{"type":"tidemark.test","subscription":"billing"}')
  const rotated = await cli(['webhook', 'rotate-secret', 'billing'])
  expect(rotated.stdout).toMatch(/^whsec_/)
  expect(rotated.stdout).not.toBe(made.stdout)
  expect(await cli(['webhook', 'pause', 'billing'])).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('tidemark webhook resume billing'),
  })
  expect((await cli(['webhook', 'list'])).stdout).toContain('paused')
  expect(await cli(['webhook', 'resume', 'billing'])).toMatchObject({ code: 0 })
  expect(await cli(['webhook', 'delete', 'billing', '-y'])).toMatchObject({ code: 0 })
  expect(await json('webhook', 'list')).toEqual([])
})

it('`tidemark webhook` reports invalid input and how to fix it', async () => {
  const topic = 'refused'
  await createTopic(topic)
  const create = (...flags: string[]) => cli(['webhook', 'create', 'p', '--topic', topic, ...flags])
  expect((await create('--to', 'http://192.0.2.1/')).stderr).toMatch(/use https, or add the host to `push\.allow`.*\[INVALID_REQUEST\]/)
  expect((await create('--to', 'https://localhost/', '--backoff', '5')).stderr).toContain('--backoff is 5, without a unit')
  expect((await cli(['webhook', 'update', 'p'])).stderr).toContain('no settings to change for webhook p')
  expect((await cli(['webhook', 'pause', 'none'])).stderr).toMatch(/no webhook named "none"/)
})

it('`tidemark webhook update` names the headers that a new origin discards', async () => {
  await createTopic('moved')
  const [first, second] = [await Receiver.start(), await Receiver.start()]
  await cli(['webhook', 'create', 'moved', '--topic', 'moved', '--to', first.url, '-H', 'authorization=a', '-H', 'x-team=a'])
  const { stderr } = await cli(['webhook', 'update', 'moved', '--to', second.url, '-H', 'x-team='])
  await cli(['webhook', 'delete', 'moved', '-y'])
  expect(stderr.match(/the header \S+ was removed/g)).toEqual(['the header authorization was removed'])
})

it('`tidemark webhook list` shows a record in backoff, although the last request has succeeded', async () => {
  await createTopic('retried')
  const receiver = await Receiver.start()
  receiver.reply = ({ body }, response) => void response.writeHead(body === 'bad' ? 500 : 200).end()
  await cli(['webhook', 'create', 'retried', '--topic', 'retried', '--to', receiver.url, '--backoff', '1h'])
  await cli(['produce', 'retried'], 'bad\n')
  await receiver.count(1)
  await cli(['produce', 'retried'], 'good\n')
  await expect.poll(async () => (await cli(['webhook', 'list'])).stdout).toMatch(/ retrying 1 record after a backoff +1 +1/)
})
