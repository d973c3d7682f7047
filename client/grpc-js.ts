/**
 * Loads grpc-js while the temporary global `require` from `runtime/node-prerequisites.ts` is defined, and then removes that global. Later
 * imports of grpc-js use the module cache.
 */
import { dropRequire } from '../runtime/node-prerequisites.ts'
import '@grpc/grpc-js'

dropRequire()
