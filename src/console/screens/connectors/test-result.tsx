import type { VNode } from 'preact'
import type { Result } from '../../api/index.ts'
import { Notice, Text } from '../../ui/index.ts'

export type Tested = Result<'POST /tenants/{tenant}/connectors/{name}/test'>

export function TestResult({ ok, node, error }: Tested): VNode {
  return ok ? (
    <Notice tone="ok" title="The test passed.">
      Node <Text value={node} /> reached the external system.
    </Notice>
  ) : (
    <Notice tone="bad" title="The test failed.">
      Node <Text value={node} /> reports: <Text value={error ?? ''} max={1000} />
    </Notice>
  )
}
