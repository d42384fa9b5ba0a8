//! The ABI of `Peg.sol`.

alloy_sol_types::sol! {
    #![sol(extra_derives(Debug))]

    #[derive(PartialEq, Eq)]
    enum State { None, Open, Accepted, Cancelled }

    struct Request {
        address sender;
        uint64 amount;
        State state;
        uint64 maxFee;
        bytes script;
    }

    function withdraw(bytes script, uint64 maxFee) returns (uint256 id);
    function cancel(uint256 id);
    function accept(uint64[] ids, bytes[] signatures);
    function accepted(uint256 position, uint256 count) returns (uint64 before, Request[] found);
    function digest(uint256 position, uint64[] ids) returns (bytes32 message);
    function digestInputs(uint64[] ids) returns (bytes32 running, uint64 total, bytes32[] found);
    function operators(uint256 index) returns (address account);
    function threshold() returns (uint256 needed);
    function lengths() returns (uint256 acceptedRequests, uint256 allRequests);
    function requestsFrom(uint256 id, uint256 count) returns (Request[] found);

    event Accepted(uint256 indexed id, uint256 position);

    interface Errors {
        error NotWholeSatoshis();
        error NoAddress();
        error TooSmall(uint256 smallest);
        error TooLarge(uint256 largest);
        error NotOpen();
        error NotSender();
    }
}
