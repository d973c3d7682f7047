/** `tidemark transaction …`: lists, describes and aborts transactions. */
import type { Command } from 'commander'
import type {
  TransactionDescription,
  TransactionParticipant,
  TransactionRef,
  UnavailablePartition,
} from '../../client/admin/transaction-admin.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { wholeNumber } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printOne, printRows, type Row, write } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import { ageText, nameOf, partitionsText } from './transaction-text.ts'

interface ListFlags {
  readonly topic?: string
  readonly all?: boolean
}

interface ProducerFlags {
  readonly producerId?: string
}

export function addTransaction(program: Command): void {
  const transaction = program
    .command('transaction')
    .description('list, describe and abort transactions')
    .addHelpText(
      'after',
      `
"list" and "describe" exit with status 1 if a partition or a coordinator could not be queried. The state
"unknown" means that the coordinator is unavailable, or that you may not describe the transaction. "abort"
makes the commit of the application fail, and fences a Kafka producer.`,
    )
  transaction
    .command('list')
    .description('list the transactions in progress, oldest first')
    .option('--topic <name>', 'only transactions that are open in this topic')
    .option('--all', 'also list idle producers, with the outcome of their last transaction')
    .action((flags: ListFlags, command: Command) => list(flags, command.optsWithGlobals()))
  const forProducer = (name: string, description: string, run: (ref: TransactionRef, options: GlobalOptions) => Promise<void>): void =>
    void transaction
      .command(`${name} [transactional-id]`)
      .description(description)
      .option('--producer-id <id>', 'select the transaction by its producer id')
      .action((id: string | undefined, flags: ProducerFlags, command: Command) => run(refOf(id, flags), command.optsWithGlobals()))
  forProducer('describe', 'show a transaction and the partitions in which it is open', describe)
  forProducer('abort', 'abort an open transaction; exits with status 4 if none is open', abort)
}

function refOf(id: string | undefined, { producerId }: ProducerFlags): TransactionRef {
  if (id !== undefined && producerId === undefined) return id
  if (id === undefined && producerId !== undefined) return { producerId: wholeNumber(producerId, '--producer-id') }
  throw new TidemarkError('USAGE', 'specify either a transactional id or --producer-id')
}

function list({ topic, all = false }: ListFlags, options: GlobalOptions): Promise<void> {
  if (all && topic !== undefined) throw new TidemarkError('USAGE', '--all cannot be combined with --topic')
  return withClient(options, async ({ admin }) => {
    const { transactions, unavailable } = await admin.transactions.list(topic === undefined ? { all } : { topic })
    const rows = transactions.map((one) => (options.output === 'table' ? rowOf(one, all) : { ...one }))
    await printRows(rows, options.output)
    checkComplete(unavailable)
  })
}

function rowOf(transaction: TransactionDescription, withOutcome: boolean): Row {
  const { id, producerId, owner, state, ageMs, timeoutMs, openPartitions } = transaction
  return {
    id,
    producerId,
    owner,
    state,
    age: ageText(ageMs),
    timeout: timeoutMs && formatDuration(timeoutMs),
    openIn: partitionsText(openPartitions),
    ...(withOutcome && { lastOutcome: outcomeText(transaction) }),
  }
}

function describe(ref: TransactionRef, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const { unavailable, ...transaction } = await admin.transactions.describe(ref)
    if (options.output === 'table') await printDetails(transaction)
    else await printOne(transaction, options.output)
    checkComplete(unavailable)
  })
}

async function printDetails(transaction: TransactionDescription): Promise<void> {
  const { epoch, coordinator, participants, openPartitions } = transaction
  const { openIn: _, ...summary } = rowOf(transaction, true)
  await printOne({ ...summary, epoch, coordinator, participants: participants.map(participantText).join('; ') || undefined }, 'table')
  if (openPartitions.length === 0) return
  await write('\n')
  await printRows(
    openPartitions.map(({ ageMs, ...partition }) => ({ ...partition, age: ageText(ageMs) })),
    'table',
  )
}

function abort(ref: TransactionRef, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const transaction = await admin.transactions.describe(ref)
    const { id, producerId, epoch, ageMs } = transaction
    const name = nameOf(transaction)
    await confirm(`Abort the transaction of ${name}, ${ageMs === undefined ? 'if one is open' : `started ${ageText(ageMs)} ago`}`, options)
    // The epoch prevents aborting a transaction that has started while the prompt was waiting.
    const { aborted, state } = await admin.transactions.abort(ref, { epoch })
    if (!aborted) process.exitCode = EXIT.refused
    if (options.output !== 'table') await printOne({ id, producerId, epoch, aborted, state }, options.output)
    else if (aborted) note(`aborted the transaction of ${name}`)
    else if (state === 'open') note(`nothing was aborted: that transaction has ended, and ${name} has started another`)
    else note(`nothing was aborted: ${name} has no open transaction, and its state is ${state}`)
    if (state === 'aborting' || state === 'committing')
      note('a participant has not applied the outcome yet; `tidemark cluster health` shows unavailable partitions')
  })
}

function outcomeText({ lastOutcome, lastCause }: TransactionDescription): string | undefined {
  return lastOutcome === 'aborted' ? `aborted (${lastCause})` : lastOutcome
}

function participantText({ topic, group, partitions }: TransactionParticipant): string {
  if (topic === undefined) return `group ${group}`
  if (partitions.length === 0) return `delayed records of ${topic}`
  return `${group === undefined ? 'topic' : `queue ${group} of`} ${topic}:${partitions.join(',')}`
}

/** Fails the command if its output may be incomplete. */
function checkComplete(unavailable: readonly UnavailablePartition[]): void {
  const [first] = unavailable
  if (first === undefined) return
  const { code, message } = first.error
  throw new TidemarkError(code, `the output may be incomplete, because ${partitionsText(unavailable)} could not be queried: ${message}`)
}
