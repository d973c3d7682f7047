/** The thread pool library. The build bundles this module on its own, so that both the main thread and the handler threads can load it. */
import workerpool from 'workerpool'

export const pool: typeof workerpool.pool = workerpool.pool
export const worker: typeof workerpool.worker = workerpool.worker
