import type { VNode } from 'preact'
import type { Result } from '../../api/index.ts'
import { Notice, Text, Time } from '../../ui/index.ts'

export type Tested = Result<'POST /tenants/{tenant}/connectors/{name}/test'> & { at: number }

export function TestResult({ ok, node, error, at }: Tested): VNode {
  return ok ? (
    <Notice tone="ok" title="The test passed.">
      Node <Text value={node} /> reached the external system <Time at={at} />.
    </Notice>
  ) : (
    <Notice tone="bad" title="The test failed.">
      Node <Text value={node} /> reported <Time at={at} />: <Text value={error ?? ''} max={1000} />
    </Notice>
  )
}
