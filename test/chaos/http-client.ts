/** An HTTP client of a chaos run, or its webhook receiver, as a process: `node http-client.ts <settings as JSON>`. */
import { type ClientSettings, lead, live } from './client-process.ts'
import { readEvents, readPages } from './http-readers.ts'
import { workOverHttp } from './http-worker.ts'
import { writeOverHttp } from './http-writer.ts'
import { receiveWebhooks } from './webhook-receiver.ts'

const settings = JSON.parse(process.argv[2] ?? '') as ClientSettings
const { role } = settings
switch (role) {
  case 'producer':
    // An HTTP writer never sends a record twice, so it is checked as idempotent: any duplicate was caused by the cluster.
    await lead(settings, { op: 'start', role, idempotent: true }, writeOverHttp)
    break
  case 'reader':
    await lead(settings, { op: 'start', role }, settings.index % 2 === 0 ? readPages : readEvents)
    break
  case 'worker':
    await lead(settings, { op: 'start', role }, workOverHttp)
    break
  default:
    await live(settings, { op: 'start', role: 'receiver' }, receiveWebhooks)
}
