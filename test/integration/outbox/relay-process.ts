/** The relay process of `kills.test.ts`. */
import { connect } from '../../../client/index.ts'
import { openApplication } from './support.ts'

const { addresses, token, ca, url } = JSON.parse(process.argv[2] as string)
const tm = await connect(addresses, { auth: { token }, tls: { ca }, connectTimeout: '1m' })
process.send?.('connected')
await openApplication(url).outbox.relay(tm, { sessionTimeout: '1s' })
