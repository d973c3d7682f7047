/** The benchmarks of `main.ts` that docs/reference/performance.md shows. */
import { archiveProduce, archiveReads } from './archive.ts'
import { filters } from './filters.ts'
import type { Case } from './harness.ts'
import { produceWithSend } from './produce.ts'
import { routes } from './routes.ts'
import { tableLoad } from './tables.ts'
import { transactions } from './transactions.ts'

export const PUBLISHED: readonly Case[] = [produceWithSend, transactions, tableLoad, filters, routes, archiveProduce, archiveReads]
