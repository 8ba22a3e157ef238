// Checks telemetry/dashboards against @grafana/schema. Grafana publishes its schema as TypeScript types, so each
// dashboard is compiled as a literal of its type. The check lives here to share the console's tools.
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import ts from "typescript";

const root = import.meta.dirname;
const dashboards = join(root, "../../../../../telemetry/dashboards");
const plugins = "@grafana/schema/dist/esm/raw/composable";

// Json replaces enums with their values. Grafana fills in the options that a panel leaves out, so they are partial. The
// package has no types for queries, nor for the options of the traces panel.
const types = `
import type { Dashboard, FieldConfig, FieldConfigSource, Panel } from "@grafana/schema";
import type * as stat from "${plugins}/stat/panelcfg/x/StatPanelCfg_types.gen";
import type * as table from "${plugins}/table/panelcfg/x/TablePanelCfg_types.gen";
import type * as timeseries from "${plugins}/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen";

type Json<T> = T extends string ? \`\${T}\` : T extends object ? { [K in keyof T]: Json<T[K]> } : T;
type PanelOf<Type, Options, Custom> = Omit<Panel, "type" | "options" | "fieldConfig"> & {
  type: Type;
  options?: Partial<Options>;
  fieldConfig?: Omit<FieldConfigSource, "defaults"> & {
    defaults: Omit<FieldConfig, "custom"> & { custom?: Partial<Custom> };
  };
};
type KnownPanel =
  | PanelOf<"stat", stat.Options, never>
  | PanelOf<"table", table.Options, table.FieldConfig>
  | PanelOf<"timeseries", timeseries.Options, timeseries.FieldConfig>
  | PanelOf<"traces", never, never>;
export type Board = Json<Omit<Dashboard, "panels"> & { panels: KnownPanel[] }>;
`;

/**
 * Returns the compiler's errors for each dashboard.
 * @param {Map<string, string>} boards JSON texts by name
 */
function check(boards) {
  const path = (/** @type {string} */ name) => join(root, `${name}.ts`);
  const sources = new Map([[path("board"), types]]);
  for (const [name, json] of boards) {
    sources.set(path(name), `export const board: import("./board").Board = ${json};`);
  }
  /** @type {ts.CompilerOptions} */
  const options = {
    strict: true,
    skipLibCheck: true,
    types: [],
    lib: ["lib.es2022.d.ts"],
    module: ts.ModuleKind.ESNext,
    moduleResolution: ts.ModuleResolutionKind.Bundler,
  };
  const host = ts.createCompilerHost(options);
  host.fileExists = (file) => sources.has(file) || ts.sys.fileExists(file);
  host.readFile = (file) => sources.get(file) ?? ts.sys.readFile(file);
  const program = ts.createProgram([...sources.keys()], options, host);
  const errors = (/** @type {string} */ name) =>
    ts.formatDiagnostics(ts.getPreEmitDiagnostics(program, program.getSourceFile(path(name))), host);
  return new Map(["board", ...boards.keys()].map((name) => [name, errors(name)]));
}

/** @type {Map<string, string>} */
const boards = new Map();
for (const name of await readdir(dashboards)) {
  if (name.endsWith(".json")) boards.set(name, await readFile(join(dashboards, name), "utf8"));
}

// These edits of the overview must be rejected. Otherwise the types have stopped checking anything.
const faults = new Map([
  ["surplus field", { from: '"skipUrlSync"', to: '"skipSync"' }],
  ["unknown option", { from: '"graphMode"', to: '"graph"' }],
  ["wrong value", { from: '"showPoints": "never"', to: '"showPoints": "rarely"' }],
  ["unknown panel", { from: '"type": "stat"', to: '"type": "statistic"' }],
]);
for (const [name, { from, to }] of faults) boards.set(name, boards.get("overview.json")?.replace(from, to) ?? "");

for (const [name, errors] of check(boards)) {
  if (faults.has(name) === (errors === "")) {
    console.error(errors || `The schema check has accepted a dashboard with this fault: ${name}.`);
    process.exitCode = 1;
  }
}
