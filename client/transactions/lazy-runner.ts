/** Gives each client one transaction runner, whose code is loaded on first use. */
import type { ClusterClient } from '../cluster-client.ts'
import type { TransactionRunner } from './runner.ts'

const runners = new WeakMap<ClusterClient, Promise<TransactionRunner>>()

export function transactionRunner(client: ClusterClient): Promise<TransactionRunner> {
  let runner = runners.get(client)
  if (runner === undefined) {
    runner = import('./runner.ts').then(({ TransactionRunner }) => new TransactionRunner(client))
    runners.set(client, runner)
  }
  return runner
}

/** Closes the client's runner, if it has one. */
export async function closeTransactionRunner(client: ClusterClient): Promise<void> {
  await (await runners.get(client))?.close()
}
