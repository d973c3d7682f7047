/** The `tidemark` command, with frequent compaction of the internal topics. */
import { main } from '../../../../cli/main.ts'
import { compactInternalTopics } from '../../../support/internal-compaction.ts'

compactInternalTopics()
await main(process.argv)
