import { expect, it } from 'vitest'
import { useNode } from './node.ts'

const { cli, json, createTopic, node } = useNode()

it('queue work --results stores standard output, which status and result show; cancel stops a waiting job', async () => {
  const tm = await node().connect()
  await tm.admin.createTopic('words', { partitions: 1 })
  await tm.producer().send('words', [{ value: 'skipped' }, { value: 'héllo' }, { value: 'huge' }])
  const job = (offset: number) => ['words', '-g', 'g', '-p', '0', '--offset', `${offset}`]
  expect(await cli(['queue', 'cancel', ...job(0)])).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(/^warning: no worker of group g .*\nthe job is cancelled only for group g;/),
  })
  const result = cli(['queue', 'result', ...job(1)])
  const program =
    "const text = require('node:fs').readFileSync(0, 'utf8'); process.stdout.write(text.toUpperCase().repeat(text === 'huge' ? 1e6 : 1))"
  const worked = await cli(['queue', 'work', 'words', '-g', 'g', '--results', '-n', '2', '--', process.execPath, '-e', program])
  expect(worked).toMatchObject({ code: 0, stdout: '', stderr: expect.stringContaining('printed 4000000 bytes, at most 1048576') })
  expect(await result).toMatchObject({ code: 0, stdout: 'HÉLLO' })
  const [status, failed, late] = await Promise.all([
    json('queue', 'status', ...job(1)),
    cli(['queue', 'result', ...job(2)]),
    cli(['queue', 'cancel', ...job(1)]),
  ])
  expect(status).toEqual({ state: 'completed', attempts: 1, finishedAt: expect.any(Number), result: 'HÉLLO' })
  expect(failed).toMatchObject({ code: 1, stderr: expect.stringMatching(/RESULT_TOO_LARGE.*JOB_FAILED/s) })
  expect(late).toMatchObject({ code: 4, stderr: expect.stringContaining('it has finished (state: completed)') })
})

it('each queue command points out a mistyped group, and suggests the existing one', async () => {
  await createTopic('mails')
  const tm = await node().connect()
  await tm.producer().send('mails', { value: 'job' })
  await tm.admin.queues.reset({ topic: 'mails', group: 'mailers' }, 'earliest')
  const [typo, job] = [
    ['mails', '-g', 'mailer'],
    ['-p', '0', '--offset', '0'],
  ]
  for (const [command, flags, code] of [
    ['status', job, 3],
    ['peek', [], 0],
    ['purge', ['--yes'], 3],
    ['reset', ['--to', 'latest', '--dry-run'], 0],
    ['dead redrive', [], 0],
    ['cancel', job, 3],
  ] as const) {
    const stderr = expect.stringContaining('did you mean group "mailers"?')
    expect(await cli(['queue', ...command.split(' '), ...typo, ...flags]), command).toMatchObject({ code, stderr })
  }
  expect(await cli(['queue', 'cancel', 'mails', '-g', 'mailers', ...job])).toMatchObject({ code: 0, stderr: 'the job is cancelled\n' })
})

it('queue reset says on a line of its own that it creates a missing queue', async () => {
  const { stderr } = await cli(['queue', 'reset', await createTopic('fresh'), '-g', 'g', '--to', 'latest', '--yes'])
  expect(stderr.split('\n')).toContain('the reset creates one')
})
