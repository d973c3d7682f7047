import { expect, it, vi } from 'vitest'
import { Receiver } from '../integration/webhooks/push-support.ts'
import { useNode } from './node.ts'

const { cli, createTopic, json } = useNode()

it('a subscription is made, looked at, changed, paused and deleted', async () => {
  await createTopic('orders')
  const receiver = await Receiver.start()
  const create = ['push', 'create', 'billing', '--topic', 'orders', '--to', receiver.url, '--filter', 'key=c*', '-H', 'x-team=a']
  const made = await cli(create)
  expect(made).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/^whsec_\S+\n$/),
    stderr: expect.stringContaining('nobody can print it again'),
  })
  expect(await cli(create)).toMatchObject({ code: 0, stdout: '', stderr: expect.stringContaining('billing was there already') })
  await cli(['produce', 'orders', '--key-separator', ':'], 'c1:one\nd1:two\n')
  await receiver.count(1)
  expect(receiver.received[0]).toMatchObject({ body: 'one', headers: { 'x-team': 'a' } })
  await vi.waitFor(async () => {
    const { stdout } = await cli(['push', 'list'])
    expect(stdout).toMatch(/billing +orders +http:\/\/127\.0\.0\.1:\d+\/hooks +sends +1 +0/)
  }, 20_000)
  expect((await cli(['push', 'describe', 'billing'])).stdout).toMatch(
    /passed over +1[^]*headers +x-team[^]*sent +partition +offset[^]* 200 /,
  )
  expect(await cli(['push', 'update', 'billing', '-H', 'x-team=', '--attempts', '3'])).toMatchObject({ code: 0 })
  expect(await json('push', 'list')).toEqual([expect.objectContaining({ name: 'billing', headers: [], attempts: 3, paused: false })])
  expect(await cli(['push', 'test', 'billing'])).toMatchObject({ code: 0, stderr: expect.stringContaining('the address answered 200') })
  expect(receiver.received.at(-1)?.body).toBe('{"type":"tidemark.test","subscription":"billing"}')
  const rotated = await cli(['push', 'rotate-secret', 'billing'])
  expect(rotated.stdout).toMatch(/^whsec_/)
  expect(rotated.stdout).not.toBe(made.stdout)
  expect(await cli(['push', 'pause', 'billing'])).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('tidemark push resume billing'),
  })
  expect((await cli(['push', 'list'])).stdout).toContain('paused')
  expect(await cli(['push', 'resume', 'billing'])).toMatchObject({ code: 0 })
  expect(await cli(['push', 'delete', 'billing', '-y'])).toMatchObject({ code: 0 })
  expect(await json('push', 'list')).toEqual([])
})

it('what is wrong is said, and what to do', async () => {
  await createTopic('refused')
  const create = (...flags: string[]) => cli(['push', 'create', 'p', '--topic', 'refused', ...flags])
  expect((await create('--to', 'http://192.0.2.1/')).stderr).toMatch(/use https, or name it in `push\.allow`.*\[INVALID_REQUEST\]/)
  expect((await create('--to', 'https://localhost/', '--backoff', '5')).stderr).toContain('--backoff is 5, without a unit')
  expect((await cli(['push', 'update', 'p'])).stderr).toContain('say what to change of p')
  expect((await cli(['push', 'pause', 'none'])).stderr).toMatch(/no push subscription named "none"/)
})
