/** Checks the Node.js version. The build makes this file run before any other file of the library. */
const NODE_NEEDED = [26, 15] as const

const [major = 0, minor = 0] = process.versions.node.split('.').map(Number)
if (major < NODE_NEEDED[0] || (major === NODE_NEEDED[0] && minor < NODE_NEEDED[1])) {
  const error = new Error(`tidemark needs Node ${NODE_NEEDED.join('.')} or newer, this is ${process.versions.node}. Install a newer Node.`)
  // A stack trace would only obscure the message.
  error.stack = `${error.name}: ${error.message}`
  throw error
}
