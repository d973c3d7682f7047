/**
 * Loads grpc-js on first use. It would be a fifth of the code loaded at startup, and direct streams and Kafka clients do not need it.
 *
 * It is loaded with `require`, because `import` first scans each of its source files for named exports, which takes two thirds of the load
 * time. Use `import type` for its types.
 */
import { createRequire } from 'node:module'

let loaded: typeof import('@grpc/grpc-js') | undefined

export function grpcJs(): typeof import('@grpc/grpc-js') {
  loaded ??= createRequire(import.meta.url)('@grpc/grpc-js') as typeof import('@grpc/grpc-js')
  return loaded
}
