import { expect, it, vi } from 'vitest'
import { Receiver } from '../integration/webhooks/push-support.ts'
import { useNode } from './node.ts'

const { cli, createTopic, json } = useNode()

const COMMAND_NAMES = ['webhook', 'push']

it.each(COMMAND_NAMES)('`tidemark %s` creates, describes, updates, pauses and deletes a webhook', async (command) => {
  const topic = `orders-${command}`
  await createTopic(topic)
  const receiver = await Receiver.start()
  const create = [command, 'create', 'billing', '--topic', topic, '--to', receiver.url, '--filter', 'key=c*', '-H', 'x-team=a']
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
    const { stdout } = await cli([command, 'list'])
    expect(stdout).toMatch(/billing +orders-\w+ +http:\/\/127\.0\.0\.1:\d+\/hooks +active +1 +0/)
  }, 20_000)
  expect((await cli([command, 'describe', 'billing'])).stdout).toMatch(
    /passed over +1[^]*headers +x-team[^]*sent +partition +offset[^]* 200 /,
  )
  expect(await cli([command, 'update', 'billing', '-H', 'x-team=', '--attempts', '3'])).toMatchObject({ code: 0 })
  expect(await cli([command, 'update', 'billing', '--take-ownership'])).toMatchObject({ code: 0 })
  expect(await json(command, 'list')).toEqual([expect.objectContaining({ name: 'billing', headers: [], attempts: 3, paused: false })])
  expect(await cli([command, 'test', 'billing'])).toMatchObject({ code: 0, stderr: expect.stringContaining('responded with status 200') })
  expect(receiver.received.at(-1)?.body).toBe('{"type":"tidemark.test","subscription":"billing"}')
  const rotated = await cli([command, 'rotate-secret', 'billing'])
  expect(rotated.stdout).toMatch(/^whsec_/)
  expect(rotated.stdout).not.toBe(made.stdout)
  expect(await cli([command, 'pause', 'billing'])).toMatchObject({
    code: 0,
    stderr: expect.stringContaining('tidemark webhook resume billing'),
  })
  expect((await cli([command, 'list'])).stdout).toContain('paused')
  expect(await cli([command, 'resume', 'billing'])).toMatchObject({ code: 0 })
  expect(await cli([command, 'delete', 'billing', '-y'])).toMatchObject({ code: 0 })
  expect(await json(command, 'list')).toEqual([])
})

it.each(COMMAND_NAMES)('`tidemark %s` reports invalid input and how to fix it', async (command) => {
  const topic = `refused-${command}`
  await createTopic(topic)
  const create = (...flags: string[]) => cli([command, 'create', 'p', '--topic', topic, ...flags])
  expect((await create('--to', 'http://192.0.2.1/')).stderr).toMatch(/use https, or add the host to `push\.allow`.*\[INVALID_REQUEST\]/)
  expect((await create('--to', 'https://localhost/', '--backoff', '5')).stderr).toContain('--backoff is 5, without a unit')
  expect((await cli([command, 'update', 'p'])).stderr).toContain('no settings to change for webhook p')
  expect((await cli([command, 'pause', 'none'])).stderr).toMatch(/no webhook named "none"/)
})

it('`tidemark webhook update` names the headers that a new origin discards', async () => {
  await createTopic('moved')
  const [first, second] = [await Receiver.start(), await Receiver.start()]
  await cli(['webhook', 'create', 'moved', '--topic', 'moved', '--to', first.url, '-H', 'authorization=a', '-H', 'x-team=a'])
  const { stderr } = await cli(['webhook', 'update', 'moved', '--to', second.url, '-H', 'x-team='])
  await cli(['webhook', 'delete', 'moved', '-y'])
  expect(stderr.match(/the header \S+ was removed/g)).toEqual(['the header authorization was removed'])
})

it('the help lists `webhook` and mentions `push` as its alias', async () => {
  const { stdout } = await cli(['--help'])
  expect(stdout).toMatch(/^ {2}webhook +manage webhooks[^()]*\(alias:\s+push\)/m)
  expect(stdout).not.toMatch(/^ {2}push /m)
})

it.each(COMMAND_NAMES)('`tidemark %s` has help under its own name, and accepts global options before it', async (command) => {
  expect((await cli(['help', command])).stdout).toContain(`Usage: tidemark ${command} `)
  expect((await cli([command, 'create', '--help'])).stdout).toContain(`Usage: tidemark ${command} create `)
  expect(await cli(['-o', 'json', command, 'list'])).toMatchObject({ code: 0, stderr: '' })
})
