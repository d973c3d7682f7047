/**
 * Runs before any other file of the library: checks the Node.js version, and provides `require` for grpc-js.
 *
 * grpc-js calls `require` for built-in modules while it loads. The ES modules that esbuild generates have no `require`, so a global one
 * exists until grpc-js is loaded (`client/grpc-js.ts`).
 */
const NODE_NEEDED = [22, 15] as const

const [major = 0, minor = 0] = process.versions.node.split('.').map(Number)
if (major < NODE_NEEDED[0] || (major === NODE_NEEDED[0] && minor < NODE_NEEDED[1])) {
  const error = new Error(`tidemark needs Node ${NODE_NEEDED.join('.')} or newer, this is ${process.versions.node}. Install a newer Node.`)
  // A stack trace would only obscure the message.
  error.stack = `${error.name}: ${error.message}`
  throw error
}

const isMissing = !('require' in globalThis)
if (isMissing) Object.assign(globalThis, { require: process.getBuiltinModule })

export function dropRequire(): void {
  if (isMissing) Reflect.deleteProperty(globalThis, 'require')
}
