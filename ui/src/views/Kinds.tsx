// Every kind that the cluster serves, by API group.

import { Search } from "lucide-preact";
import { useRef } from "preact/hooks";

import { discover, listable, pluralName } from "../api/discovery";
import { Card, Empty } from "../components/basics";
import { SearchBox } from "../components/fields";
import { compare } from "../lib/format";
import { useLoad, useTitle } from "../lib/hooks";
import { listHref, parameter, setParameters } from "../lib/router";

export function Kinds() {
  useTitle("All kinds");
  useLoad("discovery", discover);
  const results = useRef<HTMLDivElement>(null);
  const filter = parameter("q");
  const kinds = listable()
    .filter(({ id, kind, shortNames }) =>
      [id, kind, ...shortNames].join(" ").toLowerCase().includes(filter.trim().toLowerCase()),
    )
    .sort((a, b) => compare(a.group, b.group) || compare(a.plural, b.plural));
  return (
    <div class="page">
      <div class="heading">
        <h1>All kinds</h1>
        <SearchBox
          label="Filter"
          value={filter}
          onInput={(q) => setParameters({ q })}
          onDone={() => results.current?.querySelector("a")?.focus()}
        />
      </div>
      {kinds.length === 0 && (
        <div class="panel">
          <Empty icon={Search} title="Nothing matches the filter" />
        </div>
      )}
      <div class="masonry" ref={results}>
        {[...new Set(kinds.map(({ group }) => group))].map((group) => (
          <Card key={group} title={group || "core"} flush>
            <ul class="rows">
              {kinds
                .filter((resource) => resource.group === group)
                .map((resource) => (
                  <li key={resource.id}>
                    <a href={listHref(resource.id)}>{pluralName(resource)}</a>
                    <span class="muted">{resource.shortNames.join(", ")}</span>
                  </li>
                ))}
            </ul>
          </Card>
        ))}
      </div>
    </div>
  );
}
