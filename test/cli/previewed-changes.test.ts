/** The prompts that drop or redrive dead letters and cancel delayed records, when more records arrive before the answer. */
import { spawn } from 'node:child_process'
import { expect, it, type TestContext } from 'vitest'
import { lettersOf, numbered, rejectAll } from '../integration/dead-letters/support.ts'
import { PROGRAM } from '../support/program.ts'
import { canRun } from '../support/commands.ts'
import { useNode } from './node.ts'
import { finished, NO_CONTEXTS, untilPrinted } from './support.ts'

const { createTopic, node } = useNode()

/** Runs a command in a terminal, and confirms its question after `meanwhile`. */
async function confirmAfter(context: TestContext, args: string, question: RegExp, meanwhile: () => Promise<unknown>): Promise<string> {
  if (!canRun('script', '--version')) context.skip('there is no `script` here to make a terminal')
  const command = `"${process.execPath}" "${PROGRAM}" ${args} --bootstrap ${node().address}`
  const terminal = spawn('script', ['-qec', command, '/dev/null'], { env: { ...process.env, ...NO_CONTEXTS } })
  context.onTestFinished(() => void terminal.kill())
  const end = finished(terminal)
  await untilPrinted(terminal, question)
  await meanwhile()
  terminal.stdin.write('y\r')
  return (await end).stdout
}

it.for(['drop', 'redrive'])('queue dead %s covers only the letters that its prompt counted', async (action, context) => {
  const [tm, queue] = [await node().connect(), { topic: action, group: 'g' }]
  await createTopic(action)
  const fail = async (count: number): Promise<void> => {
    await tm.producer().send(action, numbered(count))
    await rejectAll(tm, queue)
  }
  await fail(5)
  expect(await confirmAfter(context, `queue dead ${action} ${action} -g g`, /5 dead letters of group g/, () => fail(40))).toContain(
    '5 records',
  )
  expect(await lettersOf(tm, queue)).toHaveLength(40)
})

it('delayed cancel covers only the records that its prompt counted, also in several steps', async (context) => {
  const tm = await node().connect()
  await createTopic('later')
  const send = (count: number) => tm.producer().send('later', Array(count).fill({ value: 'v', deliverAt: Date.now() + 3_600_000 }))
  await send(5100)
  await confirmAfter(context, 'delayed cancel later --all', /Cancel 5,?100 delayed records/, () => send(40))
  expect(await tm.admin.delayed.count('later')).toMatchObject({ waiting: 40 })
})

it('the library refuses malformed bounds, and changes nothing within those of an empty dry run', async () => {
  const [tm, queue] = [await node().connect(), { topic: 'empty', group: 'g' }]
  const { deadLetters } = tm.admin.queues
  await createTopic('empty')
  const { bounds } = await deadLetters.drop(queue, { dryRun: true })
  await tm.producer().send('empty', numbered(1))
  await rejectAll(tm, queue)
  expect(await deadLetters.drop(queue, { bounds })).toMatchObject({ count: 0 })
  await expect(deadLetters.drop(queue, { bounds: [''] })).rejects.toThrow('bounds is malformed')
  await expect(tm.admin.delayed.cancel('empty', { all: true, bounds: 'x' })).rejects.toThrow('bounds is malformed')
})
