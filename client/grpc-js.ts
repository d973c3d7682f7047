/** Loads grpc-js while the temporary `require` shim is installed, and then removes the shim. Later imports use the module cache. */
import { dropRequire } from '../runtime/node-prerequisites.ts'
import '@grpc/grpc-js'

dropRequire()
