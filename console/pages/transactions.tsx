/** The open transactions of a topic: a notice about blocked consumers, and the list from which an operator can abort one. */
import { useState } from 'preact/hooks'
import { call } from '../api/call.ts'
import { type OpenTransaction, openTransactions } from '../api/transactions.ts'
import type { Loaded } from '../api/use-loaded.ts'
import { useRecheck } from '../api/use-recheck.ts'
import { Dialog } from '../parts/dialog.tsx'
import { count, numberOf, plural, span } from '../parts/format.ts'
import { Loading, Problem, State } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

/** Shorter transactions are normal operation, and cause no notice. */
const NOTICE_AFTER_MS = 5000

/** The transactions that have blocked their partition for long enough to be reported, oldest first. */
export function longBlocking(transactions: readonly OpenTransaction[]): readonly OpenTransaction[] {
  return transactions
    .filter(({ isBlocking, open }) => isBlocking && numberOf(open.ageMs) >= NOTICE_AFTER_MS)
    .toSorted((a, b) => numberOf(b.open.ageMs) - numberOf(a.open.ageMs))
}

function idOf({ open, producer }: OpenTransaction): string {
  return producer?.transactionalId ?? `producer ${open.producerId}`
}

function nameOf(transaction: OpenTransaction): string {
  return `${idOf(transaction)}${transaction.producer?.owner ? ` (${transaction.producer.owner})` : ''}`
}

export function BlockedNotice({ blocking: [oldest, ...others] }: { readonly blocking: readonly OpenTransaction[] }) {
  if (oldest === undefined) return null
  const { topic, partition, lastStableOffset, ageMs } = oldest.open
  return (
    <p class="notice warn" role="status">
      <b>An open transaction is blocking consumers.</b> Partition {partition} is readable only up to offset {count(lastStableOffset)},
      because the transaction of {nameOf(oldest)} has been open for {span(ageMs)}.{' '}
      {others.length > 0 && `${plural(others.length + 1, 'partition')} are blocked. `}
      <a href={hrefOf(['topics', topic], { tab: 'transactions' })}>Show transactions</a>
    </p>
  )
}

/** `committing` or `aborting` if the outcome is decided. The coordinator may not know an open transaction yet. */
function stateOf({ producer }: OpenTransaction): string {
  return producer?.state === 'committing' || producer?.state === 'aborting' ? producer.state : 'open'
}

const COLUMNS: readonly Column<OpenTransaction>[] = [
  { title: 'Partition', value: ({ open }) => numberOf(open.partition), cell: ({ open }) => open.partition },
  { title: 'Transactional id', isWide: true, value: idOf },
  { title: 'Owner', value: ({ producer }) => producer?.owner || '–' },
  { title: 'State', value: stateOf, cell: (one) => <State tone={longBlocking([one]).length > 0 ? 'warn' : 'idle'}>{stateOf(one)}</State> },
  { title: 'Open for', isNumber: true, value: ({ open }) => numberOf(open.ageMs), cell: ({ open }) => span(open.ageMs) },
  {
    title: 'Timeout',
    isNumber: true,
    value: ({ producer }) => numberOf(producer?.timeoutMs),
    cell: ({ producer }) => (producer ? span(producer.timeoutMs) : '–'),
  },
  { title: 'First offset', isNumber: true, value: ({ open }) => numberOf(open.firstOffset), cell: ({ open }) => count(open.firstOffset) },
  { title: 'Blocked offsets', isNumber: true, value: blockedCount, cell: (one) => count(blockedCount(one)) },
]

/** The number of offsets that consumers cannot read until the transaction ends. */
function blockedCount({ open }: OpenTransaction): number {
  return Math.max(0, numberOf(open.highWatermark) - Math.max(numberOf(open.firstOffset), numberOf(open.lastStableOffset)))
}

interface TransactionsProps {
  readonly loaded: Loaded<readonly OpenTransaction[]>
  readonly canAbort: boolean
}

export function Transactions({ loaded: { value: transactions, error, reload }, canAbort }: TransactionsProps) {
  const [aborting, setAborting] = useState<OpenTransaction>()
  if (transactions === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const actions: Column<OpenTransaction> = {
    title: 'Actions',
    value: () => undefined,
    cell: (transaction) => (
      <button type="button" class="small" disabled={stateOf(transaction) !== 'open'} onClick={() => setAborting(transaction)}>
        Abort …
      </button>
    ),
  }
  return (
    <>
      <Problem error={error} />
      <Table
        label="Open transactions"
        columns={canAbort ? [...COLUMNS, actions] : COLUMNS}
        rows={transactions}
        keyOf={({ open }) => `${open.partition} ${open.producerId}`}
        empty="No transaction is open in this topic."
      />
      {aborting !== undefined && <AbortDialog transaction={aborting} onClose={() => setAborting(undefined)} onDone={reload} />}
    </>
  )
}

interface AbortProps {
  readonly transaction: OpenTransaction
  readonly onClose: () => void
  readonly onDone: () => void
}

function AbortDialog({ transaction, onClose, onDone }: AbortProps) {
  const { topic, partition, producerId, epoch } = transaction.open
  // The transactions of an older Kafka producer share one epoch.
  const recheck = useRecheck(transaction.open, ['firstOffset'], async (signal) =>
    (await openTransactions(topic, signal))
      .map(({ open }) => open)
      .find((one) => one.producerId === producerId && one.partition === partition),
  )
  const abort = async (): Promise<void> => {
    await recheck()
    const { aborted } = await call('TransactionAdmin', 'abortTransaction', { producerId, epoch })
    onDone()
    if (!aborted) throw new Error('Nothing was aborted, because the transaction has already ended.')
  }
  return (
    <Dialog title={`Abort the transaction of ${nameOf(transaction)}`} action="Abort" onAction={abort} onClose={onClose} isDangerous>
      <p>
        Its records in all topics, its offsets and its acknowledgements will be discarded, and the application's commit will fail. A Kafka
        producer is also fenced. This cannot be undone.
      </p>
    </Dialog>
  )
}
