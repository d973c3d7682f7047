import { expect, it } from 'vitest'
import { deploy, fail, untilState } from '../integration/workflows/support.ts'
import { useNode } from './node.ts'

const { cli, json, createTopic, node } = useNode()

it('workflow starts, signals, lists, describes, retries and cancels runs', async () => {
  let isRepaired = false
  const { flow } = deploy(await node().connect(), 'order', async (input, run) => {
    const { value } = await run.waitFor('go')
    run.write('shipping \u001b[31m')
    return run.step('ship', () => (isRepaired ? [input, value] : fail('no stock')))
  })
  await untilState(flow, await flow.start(null, { id: 'first' }), 'suspended')
  const file = Buffer.from('\ufeff{"id":\r\n12345678901234567890}\r\n', 'utf16le')
  expect(await cli(['workflow', 'start', 'order', '--id', 'a 1', '-f', '-'], file)).toMatchObject({ code: 0, stdout: 'a 1\n' })
  expect(await cli(['workflow', 'signal', 'order', 'a 1', 'go', 'yes'])).toMatchObject({
    code: 2,
    stderr: expect.stringContaining('double quotes'),
  })
  expect((await cli(['workflow', 'signal', 'order', 'a 1', 'og'])).stderr).toContain('its workers declare go, stop')
  await cli(['workflow', 'signal', 'order', 'a 1', 'go', '"yes"'])
  const output = await cli(['workflow', 'output', 'order', 'a 1'])
  expect(output).toMatchObject({
    code: 4,
    stdout: expect.stringMatching(/^shipping \\\w+\[31m\n$/),
    stderr: 'error: failed: step ship failed: no stock\n',
  })
  expect((await cli(['workflow', 'status', 'order', 'a 1'])).stdout).toMatch(
    /^state +failed\n.*\nreason +step ship failed: no stock\n\nError: /s,
  )
  expect((await cli(['workflow', 'list', 'order'])).stdout).toMatch(/\na 1 +failed .*no stock\nfirst +suspended .*event go\n$/)
  expect(await json('workflow', 'list', 'order', '--state', 'suspended')).toMatchObject([{ id: 'first' }])
  expect(await json('workflow', 'list')).toMatchObject([{ name: 'order', unresolved: 1 }])
  isRepaired = true
  expect((await cli(['workflow', 'retry', 'order', 'a 1'])).code).toBe(0)
  expect((await cli(['workflow', 'result', 'order', 'a 1'])).stdout).toBe('[{"id":12345678901234567890},"yes"]\n')
  expect((await cli(['workflow', 'history', 'order', 'a 1'])).stdout).toMatch(
    /\nship +step +failed +1 .*no stock\n.*retry.*\nship +step +completed/,
  )
  const codes = ['a 1', 'first', 'absent'].map(async (id) => (await cli(['workflow', 'cancel', 'order', id])).code)
  expect(await Promise.all(codes)).toEqual([4, 0, 3])
})

it('queue output prints the chunks of a job, and continues after an item', async () => {
  await using tm = await node().connect()
  const queue = tm.queue(await createTopic('builds'), { group: 'g' })
  void queue.work((job) => ['compiling\n', { tests: 3 }].forEach((chunk) => job.write(chunk)))
  const id = await queue.add('main')
  expect(await cli(['queue', 'output', id])).toMatchObject({ code: 0, stdout: 'compiling\n{"tests":3}\n' })
  const { id: from } = JSON.parse((await cli(['queue', 'output', id, '-o', 'jsonl'])).stdout.split('\n')[0]!)
  expect((await cli(['queue', 'output', id, '--from', from])).stdout).toBe('{"tests":3}\n')
})
