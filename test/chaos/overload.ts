/** Overloads the machine's cores and disk. The load runs in threads, so that it ends with this process. */
import { rmSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { isMainThread, Worker, workerData } from 'node:worker_threads'

const BUSY_THREADS_PER_CORE = 8
const FILE_BYTES = 64 * 1024 * 1024

/** Returns the function that ends the load. */
export function overload(directory: string): () => Promise<void> {
  const file = join(directory, 'overload')
  const threads = Array.from({ length: BUSY_THREADS_PER_CORE * availableParallelism() }, () => new Worker('for (;;);', { eval: true }))
  threads.push(new Worker(import.meta.filename, { workerData: file }))
  return async () => {
    await Promise.all(threads.map((thread) => thread.terminate()))
    rmSync(file, { force: true })
  }
}

if (!isMainThread) for (const bytes = Buffer.alloc(FILE_BYTES, 1); ;) writeFileSync(workerData, bytes, { flush: true })
