import { existsSync } from 'node:fs'
import { expect, it } from 'vitest'
import { useNode } from './node.ts'
import { runCli } from './support.ts'

const { cli, env, json, createTopic, node } = useNode()

async function add(topic: string, args: readonly string[], input?: string | Buffer): Promise<string> {
  const result = await cli(['queue', 'add', topic, '-g', 'g', ...args], input)
  expect(result).toMatchObject({ code: 0, stderr: '', stdout: expect.stringMatching(/^j~\S+\n$/) })
  return result.stdout.trim()
}

it('queue add prints an id for status, result and cancel; stats counts blocked jobs and duplicates', async () => {
  await createTopic('clips')
  const first = await add('clips', ['-f', '-', '-k', 'k', '-H', 'a=b', '--dedupe', 'x', '--expires', '1h'], 'one\r\ntwo')
  const duplicate = await add('clips', ['again', '--dedupe', 'x'])
  const tm = await node().connect()
  const part = await tm.queue(await createTopic('idle'), { group: 'g' }).add('part')
  const join = await add('clips', ['join', '--after', first, '--after', part, '--if-dependency-fails', 'run'])
  const stop = new AbortController()
  const working = tm
    .queue('clips', { group: 'g', results: 'string' })
    .work(({ key, value }) => `${String(key)} ${String(value)}`, { signal: stop.signal })
  expect((await cli(['queue', 'result', duplicate])).stdout).toBe('k one\r\ntwo')
  expect((await cli(['queue', 'status', duplicate])).stdout).toMatch(/duplicate of +partition 0, offset 0\n/)
  expect((await cli(['queue', 'status', join])).stdout).toContain(`\nwaiting for\n  ${part}\n`)
  await expect.poll(() => json('queue', 'stats', 'clips', '-g', 'g')).toMatchObject([{ ready: 1, blocked: 1, duplicates: 1, overdue: 0 }])
  expect((await cli(['queue', 'list'])).stdout).toMatch(/ready +blocked .* duplicates\n/)
  expect((await cli(['queue', 'cancel', part])).code).toBe(0)
  expect((await cli(['queue', 'result', join])).stdout).toBe('null join')
  const inHours = (hours: number) => new Date(Date.now() + hours * 3_600_000).toISOString()
  const { id } = (await json('queue', 'add', 'clips', 'late', '-g', 'g', '--deliver-at', inHours(1), '--expires', inHours(2))) as {
    id: string
  }
  expect(await json('queue', 'status', id)).toMatchObject({ state: 'delayed' })
  stop.abort()
  await working
})

it('reads 10,000 dependencies from a file saved on Windows, and queue work passes them to its command', async () => {
  const tm = await node().connect()
  const parts = tm.queue(await createTopic('parts'), { group: 'g' })
  const ids = await Promise.all(Array.from({ length: 10_000 }, () => parts.add('part')))
  const id = await add(
    await createTopic('joins'),
    ['join', '--after-file', '-'],
    Buffer.from(`\ufeff${ids.join(' \r\n')}\r\n\r\n`, 'utf16le'),
  )
  expect(await json('queue', 'status', id)).toMatchObject({ waitingFor: ids })
  const stop = new AbortController()
  const working = parts.work(() => {}, { concurrency: 500, signal: stop.signal })
  const program = `const { TIDEMARK_JOB_ID: id, TIDEMARK_JOB_AFTER_FILE: path } = process.env
    console.log(JSON.stringify({ id, path, after: path && require('node:fs').readFileSync(path, 'utf8') }))`
  const work = async () => {
    const inherited = { ...env(), TIDEMARK_JOB_ID: 'outer', TIDEMARK_JOB_AFTER_FILE: 'outer' }
    const args = ['queue', 'work', 'joins', '-g', 'g', '-n', '1', '--', process.execPath, '-e', program]
    return JSON.parse((await runCli(args, { env: inherited })).stdout) as { path: string }
  }
  const seen = await work()
  expect(seen).toMatchObject({ id, after: `${ids.join('\n')}\n` })
  expect(existsSync(seen.path)).toBe(false)
  await tm.producer().send('joins', { value: 'plain' })
  expect(await work()).toEqual({})
  stop.abort()
  await working
})

it('refuses invalid arguments, and writes nothing', async () => {
  const id = await add(await createTopic('strict'), ['a'])
  const adding = ['add', 'strict', '-g', 'g']
  for (const [args, cause, input] of [
    [adding, 'either as an argument or with --file', ''],
    [[...adding, 'a', '--after', ''], 'is empty', ''],
    [[...adding, 'a', '--id', ''], 'is empty', ''],
    [[...adding, 'a', '--priority', '256'], 'from 0 to 255', ''],
    [[...adding, 'a', '--after-file', '-'], 'line 3: "j~17" is not a job id', `\ufeff${id}\r\rj~17`],
    [[...adding, 'a', '--after-file', '-'], 'contains no job ids', '\n'],
    [[...adding, '-f', '-', '--after-file', '-'], 'only one', ''],
    [[...adding, 'a', '--expires', '30'], 'without a unit', ''],
    [[...adding, 'a', '--expires', '1m', '--delay', '1h'], 'expire', ''],
    [['status', 'strict', '-g', 'g'], 'name the job by its id', ''],
    [['cancel', id, '-g', 'other'], 'cannot be combined', ''],
  ] as const)
    expect(await cli(['queue', ...args], input), cause).toMatchObject({ code: 2, stdout: '', stderr: expect.stringContaining(cause) })
  expect(await (await node().connect()).admin.offsets('strict')).toMatchObject([{ highWatermark: 1n }])
})

it('queue run-now, status, retry, cancel and purge take a job from its delay to its replacement', async () => {
  const queue = (await node().connect()).queue(await createTopic('payments'), { group: 'g' })
  const id = await add('payments', ['a', '--delay', '1d', '--dedupe', 'x'])
  expect(await cli(['queue', 'retry', id])).toMatchObject({ code: 4, stderr: expect.stringContaining('state: delayed') })
  expect((await cli(['queue', 'run-now', id])).code).toBe(0)
  const jobs = queue.receive({ max: 1 })
  await (await jobs.next()).value?.reject(new Error('declined \x1b[2J'))
  const { stdout } = await cli(['queue', 'status', id])
  expect([/\nError: declined .*\n +at /.test(stdout), stdout.includes('\x1b')]).toEqual([true, false])
  expect((await cli(['queue', 'retry', id])).code).toBe(0)
  await (await jobs.next()).value?.retry({ after: '1h' })
  for (const command of [
    ['cancel', id],
    ['purge', 'payments', '-g', 'g', '--yes'],
  ]) {
    expect((await cli(['queue', ...command, '--free-dedupe'])).code).toBe(0)
    const replacement = await queue.add('b', { dedupe: 'x' })
    const { value: job } = await jobs.next()
    expect(job?.id).toBe(replacement)
    await job?.retry({ after: '1h' })
  }
  await jobs.return()
})

it('names a job by its own id, runs it by its priority, and finds it by its key', async () => {
  await createTopic('orders')
  for (const value of ['one', 'two']) await add('orders', [value, '-k', 'big'])
  const id = await add('orders', ['urgent', '--id', 'order 4711', '--priority', '5', '-k', '4711'])
  expect(await add('orders', ['again', '--id', 'order 4711'])).toBe(id)
  expect(await json('queue', 'status', 'orders', '-g', 'g', '--id', 'order 4711')).toMatchObject({ state: 'waiting' })
  expect(await json('queue', 'find', '--key', '4711')).toMatchObject([{ topic: 'orders', id, state: 'waiting', value: 'urgent' }])
  expect((await cli(['queue', 'stats', 'orders', '-g', 'g', '--by-key'])).stdout).toMatch(/big +2\n4711 +1\n/)
  expect((await cli(['queue', 'work', 'orders', '-g', 'g', '--fair', '--rate-per-key', '9/s', '-n', '1', '--', 'true'])).code).toBe(0)
  expect(await json('queue', 'status', id)).toMatchObject({ state: 'completed' })
})
