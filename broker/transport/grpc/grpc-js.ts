/**
 * Loads grpc-js on first use. It would otherwise be a fifth of the code loaded at startup, and direct streams and Kafka clients do not need
 * it. Other modules must use `import type` for its types.
 *
 * It is loaded with `require`, because `import` first scans each of its source files for named exports, which takes two thirds of the load
 * time.
 */
import { createRequire } from 'node:module'

let loaded: typeof import('@grpc/grpc-js') | undefined

export function grpcJs(): typeof import('@grpc/grpc-js') {
  loaded ??= createRequire(import.meta.url)('@grpc/grpc-js') as typeof import('@grpc/grpc-js')
  return loaded
}
