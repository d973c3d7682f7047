/** Packages without type declarations. The importing modules declare the types they need. */
declare module 'snappyjs'
declare module 'lz4js'
declare module 'lz4js/xxh32.js'
declare module 'avsc/lib/types.js'
declare module 'avsc/lib/utils.js'

// The declarations of workerpool refer to this type of the DOM library.
interface WorkerOptions {
  name?: string
}
