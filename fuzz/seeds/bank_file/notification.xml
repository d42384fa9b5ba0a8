<Document><BkToCstmrDbtCdtNtfctn><Ntfctn><Id>1</Id><Acct><Id><IBAN>NL91ABNA0417164300</IBAN></Id></Acct>
<Ntry><Amt Ccy="EUR">250</Amt><CdtDbtInd>DBIT</CdtDbtInd><Sts><Cd>BOOK</Cd></Sts><BookgDt><Dt>2026-01-05</Dt></BookgDt><AcctSvcrRef>250</AcctSvcrRef>
<NtryDtls><TxDtls><Refs><EndToEndId>a</EndToEndId></Refs><AmtDtls><InstdAmt><Amt Ccy="EUR">200</Amt></InstdAmt></AmtDtls></TxDtls><TxDtls><Refs><EndToEndId>b</EndToEndId></Refs><AmtDtls><InstdAmt><Amt Ccy="EUR">50</Amt></InstdAmt></AmtDtls></TxDtls></NtryDtls></Ntry>
</Ntfctn></BkToCstmrDbtCdtNtfctn></Document>
