//! The examples at the end of each `--help`.

pub(super) const EXAMPLES: &str = "Examples:
  warpline replay              run ten real blocks that come with the program
  warpline replay blocks/      run the blocks in a directory
  warpline conformance tests/  run the blockchain tests in a directory
  warpline bench swaps-hot     measure one kind of generated block";

pub(super) const REPLAY_EXAMPLES: &str = "Examples:
  warpline replay                                 ten real blocks that come with the program
  warpline replay blocks/ test.json more.tar.zst  snapshots, witnesses and blockchain tests
  warpline replay --repeat 1 blocks/              quick check of the results, without speed-ups
  warpline replay --repeat 9 --json - blocks/     medians of 9 runs, as JSON
  warpline replay --bounds b.json blocks/         speed-ups compared with their upper bounds
  warpline replay --rpc http://127.0.0.1:8545 --blocks 21000000..=21000009
                                                  blocks from a node

Columns:
  sequential  time to execute one transaction after the other, with the faster of Warpline's own
              code and revm
  parallel    time to execute the block in parallel
  speed-up    sequential divided by parallel; `busy` if other programs disturbed the measurement
  verified    the strongest root of the block's header that the result reproduces

Exit status: 0 all results identical and verified, 1 different results or a failed block, 2 unusable
input or arguments.";

pub(super) const AUDIT_EXAMPLES: &str = "Examples:
  warpline audit blocks/ --parts 8                eight processes for each block
  warpline audit --repeat 1                       quick check of ten real blocks

Columns:
  process   `part N` verifies some of the transactions, `join` the rest of the block, and `whole`
            everything alone
  KiB       size of the input of the process
  witness   share of the state that the process reads
  time      processor time, without the start of the process
  of whole  the same as a share of the time that the whole block takes

Exit status: 0 all blocks verified in parts, or as a whole if no access list can describe them, 1 a
failed block, 2 unusable input or arguments.";

pub(super) const FETCH_EXAMPLES: &str = "Examples:
  warpline fetch --rpc http://127.0.0.1:8545 --blocks latest       the newest block, to the cache
  warpline fetch --rpc http://127.0.0.1:8545 --blocks 21000000..21001000 -o blocks/
                                                                   a thousand blocks, to a directory
  warpline fetch --rpc http://127.0.0.1:8545 --blocks 21000000..22000000 --sample 1000 -o blocks/
                                                                   a thousand of a million blocks
  warpline replay blocks/                                          run the downloaded blocks

Start an interrupted download again to continue it.

Exit status: 0 all blocks fetched, 2 unusable arguments or a block that the node does not provide.";

pub(super) const CONVERT_EXAMPLES: &str = "Examples:
  warpline convert blocks/ -o captures/           to a directory with an index
  warpline convert blocks/ -o blocks.capture      to a single file
  warpline replay captures/                       run the captures

Exit status: 0 all inputs converted, 2 unusable input or arguments.";

pub(super) const CONFORMANCE_EXAMPLES: &str = "Examples:
  warpline conformance fixtures/                     all cases under a directory
  warpline conformance --threads 4 tests.tar.zst     an archive, on four threads
  warpline conformance --shuffle 7 --json - tests/   in random order, results as JSON

Exit status: 0 no case failed, 1 a case failed or a skip is stale, 2 unusable input or arguments.";

pub(super) const BENCH_EXAMPLES: &str = "Examples:
  warpline bench                                  nine workloads, about a gigagas each
  warpline bench swaps-hot nft-mint --threads 2   two workloads on two threads
  warpline bench game-naive game-parallel         the same calls to two versions of a contract
  warpline bench --txs 1000 --json rows.json      smaller blocks, results to a file
  warpline bench swaps-hot --mode sequential      one way of execution, with its peak memory
  warpline bench --ablate --blocks mainnet/       real blocks, without each technique in turn

Columns:
  sequential  time to execute one transaction after the other, with the faster of Warpline's own
              code and revm
  parallel    time to execute the block in parallel
  speed-up    sequential divided by parallel; `busy` if other programs disturbed the measurement
  noise       time of Warpline's sequential code divided by a second measurement of the same; the
              further from 1, the less reliable the speed-up
  one worker  time of the parallel code on one worker thread
  re-exec     transactions that were executed again because of a conflict

Exit status: 0 all results identical, 1 different results or a failed block, 2 unusable arguments.";

pub(super) const REPORT_EXAMPLES: &str = "Examples:
  warpline report                                 embedded and generated blocks, to report.html
  warpline report blocks/ -o may.html             blocks from files, to may.html
  warpline report --threads 2,4,8,16 blocks/      measure with several numbers of threads
  warpline report answers/                        the answers of `warpline survey --ask parallel`
  warpline report --workload swaps-hot --workload swaps-independent
                                                  generated blocks

The figures are in files beside the page: NAME.json, NAME-blocks.csv and NAME-conflicts.csv.

Exit status: 0 all blocks reported, 1 different results or a failed block, 2 unusable input or
arguments.";

pub(super) const TRACE_EXAMPLES: &str = "Examples:
  warpline trace block.json.gz --tracer callTracer    all nested calls, one line of JSON for each block
  warpline trace blocks/ --tracer prestateTracer --tracer-config '{\"diffMode\":true}'
  warpline trace block.json.gz --tx 3                 every opcode of one transaction

Exit status: 0 all blocks traced, 1 a block cannot be executed, 2 unusable input or arguments.";

pub(super) const NODE_EXAMPLES: &str = "Examples:
  warpline node --http                                  at http://127.0.0.1:8545
  warpline node --http --ws --http.api eth,net,web3,debug --metrics 127.0.0.1:9001
  warpline node --config node.toml --import chain.rlp   flags from a file, blocks while serving

SIGINT or SIGTERM writes all data to disk and stops the node. A second signal stops it at once.";

pub(super) const DEV_EXAMPLES: &str = "Examples:
  warpline dev                                        at http://127.0.0.1:8545 and ws://127.0.0.1:8545
  warpline dev --port 0 --accounts 3                  at a free port, which the last line shows
  warpline dev --datadir data --block-time 2          a chain that survives a restart
  ln -s $(which warpline) ~/bin/anvil                 for tools that start `anvil`";

pub(super) const INIT_EXAMPLES: &str = "Examples:
  warpline init                                       Ethereum mainnet, in the default directory
  warpline init genesis.json --datadir data           another chain";

pub(super) const IMPORT_EXAMPLES: &str = "Examples:
  warpline import chain.rlp --datadir data            blocks that geth or `warpline export` exported
  warpline import chain.rlp.gz --prune.blocks 1000    keep only the last thousand states
  warpline import chain.rlp --captures blocks/        also write the blocks for `warpline replay`

Start an interrupted import again to continue it.

Exit status: 0 all blocks imported, 1 an invalid block or a damaged file, 2 unusable arguments or
database.";

pub(super) const EXPORT_EXAMPLES: &str = "Examples:
  warpline export chain.rlp.gz                        all blocks but the genesis block
  warpline export - --first 100 --last 199 > part.rlp blocks 100 to 199";

pub(super) const ANALYZE_EXAMPLES: &str = "Examples:
  warpline analyze contract Token.json   the storage that each function accesses, and its conflicts
  warpline analyze predict blocks/       how well earlier blocks predict each block";

#[cfg(feature = "survey")]
pub(super) const SURVEY_EXAMPLES: &str = "Examples:
  warpline survey blocks/ --ask parallel -o answers/    what parallel execution could save
  warpline survey blocks/ --ask parallel -o answers/ --sample 1000
                                                        the same from a sample, with a margin of error
  warpline survey blocks/ --ask agree -o results/       does this engine agree with the chain?
  warpline survey blocks/ --ask gas --gas-schedule amsterdam -o repriced/
                                                        which transactions break under the next fork?
  duckdb -c \"select sum(gas_used) / sum(cores_8_gas) from 'answers/replay/*.parquet' where status = 'agrees'\"

Start an interrupted survey again to continue it.

Exit status: 0 all blocks agree, 1 a block differs from its header, 2 unusable input or arguments.";

pub(super) const COMPLETIONS_EXAMPLES: &str = "Example:
  warpline completions bash > /etc/bash_completion.d/warpline";
