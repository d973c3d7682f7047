/**
 * Tests what only Java does with transactions: a commit from a second process, as in Flink's Kafka sink, and `kafka-transactions.sh`. Both
 * start with a transaction that the `prepare` command of `java/Transactions.java` has left open. `java` is the command that runs a class.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Tidemark } from '../../../client/index.ts'
import { Program } from './program.ts'

export interface JavaSetting {
  readonly tm: Tidemark
  readonly java: readonly string[]
  readonly bootstrap: string
}

/** Returns the producer id and epoch of the open transaction. `name` is the transactional id and the topic. */
async function prepare({ tm, java, bootstrap }: JavaSetting, name: string): Promise<string[]> {
  await tm.admin.createTopic(name, { partitions: 1 })
  const [line = ''] = await new Program([...java, 'Transactions', bootstrap], 'prepare', name, name).done()
  return line.split('\t')
}

async function expectValues(tm: Tidemark, topic: string, expected: readonly string[]): Promise<void> {
  const seen = (await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }))).map(({ value }) => String(value))
  if (!isDeepStrictEqual(seen, expected)) throw new Error(`expected ${topic} to have ${expected.join()}, saw ${seen.join()}`)
}

/** Also checks that the client has used the expected protocol from its first transaction on: only V2 increments the epoch. */
export async function commitFromSecondProcess(setting: JavaSetting, name: string, isV2: boolean): Promise<void> {
  const { tm, java, bootstrap } = setting
  const [producerId = '', epoch = ''] = await prepare(setting, name)
  if (epoch !== (isV2 ? '1' : '0')) throw new Error(`expected protocol ${isV2 ? 'V2' : 'classic'}, saw epoch ${epoch} after one commit`)
  await expectValues(tm, name, ['first'])
  // Flink repeats the commit each time it recovers from the same checkpoint.
  for (let count = 0; count < 2; count++) await new Program([...java, 'Transactions', bootstrap], 'resume', name, producerId, epoch).done()
  await expectValues(tm, name, ['first', 'prepared'])
}

export async function driveTransactionsTool(setting: JavaSetting): Promise<void> {
  const { tm, java, bootstrap } = setting
  const run = async (words: string, expected: RegExp): Promise<void> => {
    const program = new Program(
      [...java, 'org.apache.kafka.tools.TransactionsCommand', '--bootstrap-server', bootstrap],
      ...words.split(' '),
    )
    const seen = (await program.done()).join('\n')
    console.error(`$ kafka-transactions.sh ${words}\n${seen}\n`)
    if (!expected.test(seen)) throw new Error(`${words}: expected ${expected}, saw ${JSON.stringify(seen)}`)
  }
  const [producerId] = await prepare(setting, 'stuck')
  await prepare(setting, 'terminated')
  for (const topic of ['stuck', 'terminated']) await tm.producer().send(topic, { value: 'behind' })
  await run(
    'list --duration-filter 0 --transactional-id-pattern st.*',
    new RegExp(`^[^\\n]*\\nstuck\\s+\\d\\s+${producerId}\\s+Ongoing\\s*$`),
  )
  await run('describe --transactional-id stuck', /Ongoing\s+600000\s.*stuck-0/)
  await run('describe-producers --topic stuck --partition 0', new RegExp(`^${producerId}\\s+1\\s.*\\s2\\s*$`, 'm'))
  await run('find-hanging --topic stuck --max-transaction-timeout 0', /^Topic[^\n]*$/)
  await run('abort --topic stuck --partition 0 --start-offset 2', /^$/)
  await run('forceTerminateTransaction --transactionalId terminated', /^$/)
  await run('list', /stuck\s+\d\s+\d+\s+CompleteAbort/)
  for (const topic of ['stuck', 'terminated']) await expectValues(tm, topic, ['first', 'behind'])
}
