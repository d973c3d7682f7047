import { describe, expect, it } from 'vitest'
import { forgedLetter } from '../integration/dead-letters/support.ts'
import { useNode } from './node.ts'
import { finished, startCli, untilPrinted } from './support.ts'

const { cli, env, json, createTopic, node } = useNode()

async function filled(name: string, values: readonly string[]): Promise<string> {
  await createTopic(name)
  const tm = await node().connect()
  await tm.producer().send(
    name,
    values.map((value) => ({ key: 'k', value })),
  )
  return name
}

/** Arguments that run an inline script as the job command. `READ` prints the job's value, key and attempt. */
const PROGRAM = ['--', process.execPath, '-e']
const READ =
  "const value = require('node:fs').readFileSync(0, 'utf8'); console.log(value, process.env.TIDEMARK_JOB_KEY, process.env.TIDEMARK_JOB_ATTEMPT);"

describe('queue work', () => {
  it('runs a command for each job: status 0 acknowledges, 65 dead-letters, and any other status retries', async () => {
    const topic = await filled('worked', ['a', 'bad', 'never'])
    const program = `${READ} process.exit({ bad: 3, never: 65 }[value] ?? 0)`
    const { code, stdout, stderr } = await cli([
      'queue',
      'work',
      topic,
      '-g',
      'g',
      '-n',
      '4',
      '--attempts',
      '2',
      '--backoff',
      '1ms',
      ...PROGRAM,
      program,
    ])
    expect({ code, lines: stdout.trim().split('\n').toSorted() }).toEqual({ code: 0, lines: ['a k 1', 'bad k 1', 'bad k 2', 'never k 1'] })
    expect(stderr).toMatch(/^partition 0, offset 1, attempt 1: \S+ exited with status 3$/m)
  })

  it('applies a filter, --latest and a rate, and `queue set-filter` changes the filter', async () => {
    const topic = await filled('policies', ['a1', 'a2', 'b'])
    const work = (...flags: string[]) => cli(['queue', 'work', topic, '-g', 'g', '-n', '1', ...flags, ...PROGRAM, READ])
    expect(await work('--filter', 'value=a*', '--latest', '--rate', '10/s')).toMatchObject({ code: 0, stdout: 'a2 k 1\n' })
    expect((await work('--filter', 'value=b', '--latest')).stderr).toContain('QUEUE_SETTINGS_CONFLICT')
    expect(await cli(['queue', 'set-filter', topic, '-g', 'g', '--filter', 'value=b'])).toMatchObject({ code: 0 })
    expect(await json('queue', 'stats', topic, '-g', 'g')).toMatchObject([
      { completed: 1, superseded: 1, filtered: 1, filter: ['value=b'] },
    ])
  })

  it('pauses the queue after status 75 with --rate-limit-pause, until `queue retry`', async () => {
    const topic = await filled('limited', ['a'])
    const work = (...flags: string[]) =>
      cli(['queue', 'work', topic, '-g', 'g', '-n', '1', ...flags, ...PROGRAM, `${READ} process.exit(75)`])
    expect(await work('--rate-limit-pause', '1h', '--global-concurrency', '1')).toMatchObject({ code: 0, stdout: 'a k 1\n' })
    expect(await json('queue', 'stats', topic, '-g', 'g')).toMatchObject([{ failed: 0, warnings: [{ code: 'QUEUE_RATE_LIMITED' }] }])
    await cli(['queue', 'retry', topic, '-g', 'g'])
    expect(await work()).toMatchObject({ stdout: 'a k 1\n', stderr: expect.stringContaining('exited with status 75') })
    expect(await work('--global-concurrency', '0')).toMatchObject({ code: 2, stderr: expect.stringContaining('concurrency is 0') })
  })

  it('exits with an error if the command cannot be run', async () => {
    const topic = await filled('unrunnable', ['a'])
    expect(await cli(['queue', 'work', topic, '-g', 'g', '--', '/nonexistent/program'])).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/cannot run \S*program: .* \[USAGE\]/) as unknown,
    })
  })

  it('`queue retry` makes jobs in backoff ready immediately, and a waiting worker receives them', async () => {
    const topic = await filled('mended', ['a'])
    const work = ['queue', 'work', topic, '-g', 'g', '-n', '1', '--backoff', '1h', ...PROGRAM]
    expect(await cli([...work, 'process.exit(3)'])).toMatchObject({ code: 0 })
    const working = startCli([...work, READ], { env: env() })
    const ended = finished(working)
    await expect.poll(async () => json('queue', 'stats', topic, '-g', 'g')).toMatchObject([{ delayed: 1 }])
    expect(await cli(['queue', 'retry', topic, '-g', 'g'])).toMatchObject({
      code: 0,
      stderr: expect.stringContaining('1 job will be retried now'),
    })
    expect(await ended).toMatchObject({ code: 0, stdout: 'a k 2\n' })
    expect(await cli(['queue', 'retry', topic, '-g', 'nobody'])).toMatchObject({ code: 3 })
  })

  it('after an interrupt, lets the running command finish and acknowledges its job', async () => {
    const topic = await filled('interrupted', ['a', 'b'])
    const program = `${READ} process.on('SIGINT', () => {}); setTimeout(() => console.log('finished'), 1500)`
    const working = startCli(['queue', 'work', topic, '-g', 'g', ...PROGRAM, program], { env: env() })
    await untilPrinted(working, /^a k 1$/m)
    const ended = finished(working)
    working.kill('SIGINT')
    expect(await ended).toMatchObject({ code: 0, stdout: expect.stringContaining('finished') as unknown })
    expect(await json('queue', 'stats', topic, '-g', 'g')).toMatchObject([{ ready: 1, leased: 0 }])
  })
})

describe('queue', () => {
  it('lists queues, shows the next jobs, and purges them after confirmation', async () => {
    const topic = await filled('looked-at', ['a', 'b', 'c'])
    await cli(['queue', 'work', topic, '-g', 'lookers', '-n', '1', ...PROGRAM, READ])
    expect(await json('queue', 'list')).toContainEqual(
      expect.objectContaining({ topic, group: 'lookers', partitions: 1, ready: 2, leased: 0 }),
    )
    expect(await json('queue', 'peek', topic, '-g', 'lookers')).toMatchObject([
      { offset: 1, state: 'ready', key: 'k', value: 'b' },
      { offset: 2, state: 'ready', value: 'c' },
    ])
    expect((await cli(['group', 'pause', 'lookers'])).stderr).toBe('lookers is paused; to resume it, run: tidemark group resume lookers\n')
    expect(await json('queue', 'stats', topic, '-g', 'lookers')).toMatchObject([{ ready: 2, paused: true }])
    expect((await cli(['queue', 'list'])).stdout).toMatch(/ paused\b[^]*^looked-at +lookers .* yes\b/m)
    expect(await cli(['queue', 'purge', topic, '-g', 'lookers'])).toMatchObject({
      code: 2,
      stderr: expect.stringContaining('--yes') as unknown,
    })
    expect(await cli(['queue', 'purge', topic, '-g', 'lookers', '--yes'])).toMatchObject({ code: 0, stderr: '2 jobs purged\n' })
    expect(await json('queue', 'stats', topic, '-g', 'lookers')).toMatchObject([{ partition: 0, ready: 0, leased: 0 }])
    await (await node().connect()).producer().send(topic, { value: 'later', delay: '1h' })
    const stderr = '0 jobs purged, 1 delayed record cancelled\n'
    expect(await cli(['queue', 'purge', topic, '-g', 'lookers', '--complete', '--yes'])).toMatchObject({ code: 0, stderr })
  })

  it('shows the warnings of a queue in its stats and in cluster health', async () => {
    const topic = await filled('warned', ['a', 'b'])
    const tm = await node().connect()
    await tm.admin.queues.reset({ topic, group: 'g' }, 'earliest')
    await tm.admin.deleteRecords(topic, 0, 'all')
    await tm.admin.queues.purge({ topic, group: 'g' })
    const stderr = expect.stringContaining(`2 unfinished jobs of group g in ${topic}-0 were deleted`) as unknown
    expect(await cli(['queue', 'stats', topic, '-g', 'g'])).toMatchObject({ code: 0, stderr })
    expect(await cli(['cluster', 'health'])).toMatchObject({ code: 0, stderr })
  })

  it('resets and deletes a queue after confirmation', async () => {
    const topic = await filled('reset', ['a', 'b', 'c'])
    const queue = [topic, '-g', 'g']
    expect(await json('queue', 'reset', ...queue, '--to', 'latest', '--dry-run')).toEqual([{ partition: 0, offset: 3 }])
    expect(await cli(['queue', 'reset', ...queue, '--to', '1'])).toMatchObject({
      code: 2,
      stderr: expect.stringContaining('--yes') as unknown,
    })
    expect(await cli(['queue', 'reset', ...queue, '--to', '1', '--yes'])).toMatchObject({ code: 0 })
    expect(await json('queue', 'stats', ...queue)).toMatchObject([{ ready: 2, completed: 0, expired: 0, warnings: [] }])
    expect(await cli(['queue', 'delete', ...queue, '--yes'])).toMatchObject({ code: 0 })
    expect(await cli(['queue', 'delete', ...queue, '--yes'])).toMatchObject({ code: 3 })
  })

  it('reports that the group has no queue on the topic, as after a typo', async () => {
    const topic = await filled('untouched', ['a'])
    const problem = expect.stringContaining(`group typo has no queue on topic ${topic}`) as unknown
    expect(await cli(['queue', 'stats', topic, '-g', 'typo'])).toMatchObject({ code: 0, stderr: problem })
    expect(await cli(['queue', 'purge', topic, '-g', 'typo', '--yes'])).toMatchObject({ code: 3, stderr: problem })
  })

  it('prints binary dead letters in base64, reports skipped ones, and fails for an unknown topic', async () => {
    await createTopic('binary')
    await createTopic('binary.g.dead')
    const { headers } = forgedLetter({ topic: 'binary', group: 'g' }, { partition: '9' })
    await (await node().connect()).producer().send('binary.g.dead', { value: Buffer.from([0xff]), headers })
    expect(await json('queue', 'dead', 'list', 'binary', '-g', 'g')).toMatchObject([{ valueBase64: '/w==' }])
    expect((await cli(['queue', 'dead', 'redrive', 'binary', '-g', 'g'])).stderr).toBe(
      '0 records redriven\n1 record skipped: the original partition does not exist (partition:offset 9:0)\n',
    )
    expect(await cli(['queue', 'dead', 'list', 'binray', '-g', 'g'])).toMatchObject({ code: 3 })
  })

  it('lists dead letters, redrives them by reason, and drops the rest', async () => {
    const topic = await filled('given-up', ['a', 'b', 'c'])
    const program = `${READ} process.exit(value === 'a' ? 4 : 65)`
    await cli(['queue', 'work', topic, '-g', 'g', '-n', '3', '--attempts', '1', ...PROGRAM, program])
    const dead = (): Promise<unknown> => json('queue', 'dead', 'list', topic, '-g', 'g')
    await expect.poll(dead).toHaveLength(3)
    expect(await dead()).toContainEqual(
      expect.objectContaining({
        partition: 0,
        offset: 0,
        attempts: 1,
        redriven: 0,
        key: 'k',
        value: 'a',
        reason: expect.stringMatching(/exited with status 4$/) as unknown,
      }),
    )
    const only = ['-g', 'g', '--reason', 'status 4']
    expect((await cli(['queue', 'dead', 'redrive', topic, ...only, '--dry-run'])).stderr).toBe('1 record would be redriven (--dry-run)\n')
    expect((await cli(['queue', 'dead', 'redrive', topic, ...only, '--rate', '10', '--all-groups'])).stderr).toBe('1 record redriven\n')
    expect((await cli(['queue', 'work', topic, '-g', 'others', '-n', '4', ...PROGRAM, READ])).stdout.match(/^a /gm)).toHaveLength(2)
    expect((await cli(['queue', 'work', topic, '-g', 'g', '-n', '1', ...PROGRAM, READ])).stdout).toBe('a k 1\n')
    expect((await cli(['queue', 'dead', 'drop', topic, '-g', 'g', '--yes'])).stderr).toBe('2 records dropped\n')
    expect(await dead()).toEqual([])
  }, 60_000)

  it.each([
    [['queue', 'stats', 't'], /required option '-g, --group <group>'/],
    [['queue', 'dead', 'redrive', 't', '-g', 'g', '--rate', '0'], /--rate is "0"/],
    [['queue', 'dead', 'list', 't', '-g', 'g', '--since', 'never'], /--since: "never" is not a time/],
    [['queue', 'work', 't', '-g', 'g', '--lease', '365d', '--', 'true'], /lease is 365d, expected 1s to 12h/],
  ])('refuses %j', async (args, message) => {
    expect(await cli(args)).toMatchObject({ code: 2, stderr: expect.stringMatching(message) as unknown })
  })
})

it('names reappearing dead letters and cancelled delayed records in confirmations', async () => {
  const prompt = async (...args: string[]) => (await cli(['queue', ...args])).stderr
  await createTopic('mail.g.dead')
  expect(await prompt('reset', 'mail.g.dead', '-g', 'g', '--to', 'earliest')).toContain('reappear')
  expect(await prompt('delete', 'target', '-g', 'dead.target')).toContain('reappear')
  expect(await prompt('delete', 'mail', '-g', 'g')).not.toContain('reappear')
  expect(await prompt('purge', 'mail', '-g', 'g', '--complete')).toContain('consumers without a group')
})
