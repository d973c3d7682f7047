/** Checks the Node.js version. The build makes this file run before any other file of the library. */
const NODE_NEEDED = 26

if (Number.parseInt(process.versions.node, 10) < NODE_NEEDED) {
  const error = new Error(`tidemark needs Node ${NODE_NEEDED} or newer, this is ${process.versions.node}. Install a newer Node.`)
  // A stack trace would only obscure the message.
  error.stack = `${error.name}: ${error.message}`
  throw error
}
