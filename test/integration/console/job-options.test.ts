/** Job ids, dependencies and duplicates in the console. */
import { expect, it } from 'vitest'
import { newQueue, startWorker, textQueue, times } from '../jobs/job-support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'

it.for(TOPOLOGIES)(
  '$name: finds a job by its id, and links to its dependencies and to the job that it duplicates',
  async (topology, context) => {
    const cluster = await deployConsole(topology)
    await cluster.createTopic('parts', { partitions: 2 })
    const [parts, joins] = [textQueue(cluster.tm, 'parts', 'vidéo.hd/1'), await newQueue(cluster, 'joins')]
    const after = await Promise.all(times(103, () => parts.add('part', { partition: 1 })))
    await joins.add('join', { after, dedupe: 'x' })
    const duplicate = await joins.add('again', { dedupe: 'x' })
    startWorker(joins)

    const page = await open(context, cluster, '#/queues/joins/g?tab=job')
    const show = async (id: string): Promise<void> => {
      await page.getByLabel('Job id').fill(id)
      await page.keyboard.press('Enter')
    }
    for (const label of ['Waiting for dependencies', 'Duplicates']) await page.getByText(label, { exact: true }).waitFor()
    await show('j~17')
    await page.getByText('This is not a job id').waitFor()
    await show('17')
    await page.getByText('No job of this queue has this id').waitFor()
    await show(` ${duplicate} `)
    const job = page.getByRole('region', { name: 'Job', exact: true })
    await job.getByText('And 3 more').waitFor()
    await job.getByRole('link', { name: 'partition 0, offset 0' }).click()
    await expect.poll(() => page.getByLabel('Offset').inputValue()).toBe('0')

    // No worker has created the dependency's queue yet.
    const part = after[0] as string
    await job.getByRole('link', { name: part, exact: true }).click()
    await expect.poll(() => page.getByLabel('Job id').inputValue()).toBe(part)
    await job.getByRole('button', { name: 'Cancel job' }).click()
    await page.getByRole('dialog').getByRole('button', { name: 'Cancel job' }).click()
    await job.getByText('cancelled', { exact: true }).waitFor()
    expect((await parts.status(part)).state).toBe('cancelled')
    await show(duplicate)
    await job.getByText('failed', { exact: true }).waitFor()

    await joins.add('reminder', { id: '<b>4711', key: 'ü', delay: '1d' })
    await show('<b>4711')
    await job.getByText('delayed', { exact: true }).waitFor()
    await page.evaluate(() => void (location.hash = '#/queues?tab=jobs'))
    await page.getByLabel('Key', { exact: true }).fill('ü')
    await page.keyboard.press('Enter')
    await page.getByRole('link', { name: 'delayed record' }).click()
    await job.getByText('delayed', { exact: true }).waitFor()
  },
)
