import { readFileSync } from 'node:fs'
import { test } from 'vitest'
import { runPage } from './run-page.ts'

test('the commands of the page succeed and print what it shows', async () => {
  await runPage(`\`\`\`sh\nflockmq start --daemon\n\`\`\`\n${readFileSync('docs/applications/streams.md', 'utf8')}`)
})
